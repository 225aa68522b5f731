"""The rules, and the checks of what real nodes do and say. Only `tests.server_sim` checks those after the seventh."""

import re

from tests.automation import advice

KEEPS_RUNNING = "empty-node-stops-no-other"
SAFE_ADVICE = "advice-keeps-newest-copy"
NAMES_CAUSE = "outage-names-cause"
STAYS_OUT = "removed-node-stays-out"
EXIT_CODE = "exit-code-matches-change"
RECOVERS = "advice-restores-cluster"
SPARES_MAJORITY = "copy-spares-majority"
FRESH_READS = "no-stale-read"
KEEPS_DATA = "directory-keeps-its-data"
MARKS_COPY = "old-copy-is-marked"
RIVAL_STOPS = "reached-rival-stops"
NEEDS_NO_EXCUSE = "recommended-steps-lose-nothing"
KNOWN_FAULT = "known-fault"


def check_exit(fleet, host):
    """A member with data ends by itself only if it refuses its own settings, or was restored and finds a second cluster."""
    reason = "".join(host.warnings[-1:])
    is_member = host.copy.admitted and not host.copy.may_stop and fleet.member(host.name)
    found = re.search(advice.SERVE_RESTORED, reason)
    is_beside_stranger = found and (other := fleet.named(found[1])) and not other.copy.ours
    if is_member and not is_beside_stranger and not re.search(advice.OWN_SETTINGS, reason):
        fleet.violate(KEEPS_RUNNING, f"{host.name} has data, and has stopped: {reason}", host)
        for rival in fleet.rivals.values():
            if host in rival.majority:
                fleet.violate(SPARES_MAJORITY, f"{rival.host.name} has stopped {host.name}: {reason}", rival.host)


def check_advice(fleet, host, text):
    """Advice leaves a copy of every write, and a message about two clusters says what each holds."""
    authors = [host, *(other for other in fleet if mentions(text, other.name))]  # a node quotes its peer's refusal
    discarded = [host] if re.search(advice.EMPTY_THIS, text) else []
    if not fleet.can_spare(*discarded) and fleet.holders():
        fleet.violate(SAFE_ADVICE, f"{host.name} advises discarding the newest copy: {text}", *authors)
    elif re.search(advice.TWO_CLUSTERS, text) and len(re.findall(advice.HOLDINGS, text)) < 2:
        fleet.violate(SAFE_ADVICE, f"{host.name} does not say what each cluster holds: {text}", *authors)


def check_removed(fleet):
    leader = fleet.leader()
    for host in fleet:
        if leader and host.copy.removed and fleet.member(host.name):
            fleet.violate(STAYS_OUT, f"{host.name} was removed, and is a member again", host, leader)
            host.copy.removed = False


def mentions(text, name):
    return re.search(rf"(?<![\w/-]){re.escape(name)}(?![\w-])", text)


def unexplained(fleet, host):
    """Return what is wrong with the reports of `host`, which knows no leader, or None."""
    reports = host.reports()
    for text in reports.values():
        check_advice(fleet, host, text)
    # The table of `status` and a failed dial name a node without saying that it is needed.
    reports["the log"] = " ".join(text for text in host.warnings if not text.startswith("peer_unreachable"))
    if "status" in reports:
        reports["status"] = reports["status"].partition("note:")[2]
    if "doctor" in reports:
        reports["doctor"] = " ".join(re.findall(r"quorum: (.*?)(?= (?:ok|warning|error) |$)", reports["doctor"]))
    peers = [other for other in fleet if other.status]
    can_vote = [other for other in peers if other.copy.admitted or (other.copy.committed and not other.copy.ours)]
    in_order = {other.name for other in fleet.answering() if other.copy.counts and host.copy.counts}
    causes = [word for name, peer in fleet.names.items() if name not in in_order for word in (name, peer)]
    for source, text in reports.items():
        counts = [int(number) for number in re.findall(r"(\d+) of \d+ voters count", text)]
        if any(count > len(can_vote) for count in (counts[-1:] if source == "the log" else counts)):
            return f"{source} at {host.name} counts voters that cannot vote: {text}"
        if any(f"start {other.name} or repair its network" in text for other in peers):
            return f"{source} at {host.name} blames the network for a node that answers: {text}"
        if not any(mentions(text, cause) for cause in causes):
            return f"{source} at {host.name} does not say why there is no leader: {text}"
    if (
        "syncobj" in host.traits
        and "has_quorum: True" in fleet.shell.query("syncobj_admin", "-conn", host.peer, "-status").text
    ):
        return f"{host.name} has no leader, and reports has_quorum"
    return None


def is_applied(fleet, verb, name):
    """Return whether the membership is as `raftkv member VERB NAME` leaves it."""
    row = fleet.member(name)
    if verb == "remove" or not row:
        return verb == "remove" and not row
    if verb == "replace":
        return row.role != "not_admitted"
    return verb == "add" or row.membership == {"promote": "voter", "demote": "standby"}[verb]


def may_happen_anyway(fleet, verb, name):
    """Return whether the cluster may make or undo this change by itself at present."""
    host, row = fleet.named(name), fleet.member(name)
    if fleet.view.changing or host is None or not host.has_disk:
        return True
    if not row:
        return host.process is not None
    if verb == "replace":
        return "syncobj" in host.traits or row.role == "unreachable" or not host.status
    return verb == "promote" and row.membership == "learner"
