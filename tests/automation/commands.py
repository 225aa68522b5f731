"""Changes the membership with `raftkv member` or `syncobj_admin`, and compares the exit code with what happened."""

import re
import shlex

from tests.automation import advice, rules

UNKNOWN = 3


def change(fleet, verb, name):
    """Run `raftkv member VERB NAME`. If its error names a command to run first, do that and try once more."""
    fleet.observe()
    host = fleet.named(name)
    if not fleet.servers() or (verb == "remove" and not fleet.can_spare(host)):
        return
    text = _checked_change(fleet, verb, name, host)
    if first := re.search(advice.RUN_FIRST, text):
        fleet.shell.run(*shlex.split(first[1]))
        fleet.observe()
        _checked_change(fleet, verb, name, host)
    elif re.search(advice.OPEN_PORT, text) and (leader := fleet.leader()):
        open_port(leader)


def open_port(host):
    host.stop()
    host.traits.discard("portless")
    host.start()


def _checked_change(fleet, verb, name, host):
    row, leader = fleet.member(name), fleet.leader()
    was_applied = rules.is_applied(fleet, verb, name)
    is_decidable = leader and not rules.may_happen_anyway(fleet, verb, name)
    # An empty node that the cluster has not met is a newcomer, and may join.
    is_known = host and (host.copy.ours or (host.process and row and row.pid == host.process.pid))
    if host and not host.has_disk:  # until it is admitted, the name means its predecessor
        is_known = host.copy.admitted
    if host and verb == "add":
        host.copy.removed = False
    code, text = _run(fleet, verb, name)
    what = f"`member {verb} {name}` exited with {code}"
    if code not in (0, 1, UNKNOWN) or "Traceback" in text:
        fleet.violate(rules.EXIT_CODE, f"{what}: {text}")
    if host and verb == "remove" and code != 1:
        host.copy.admitted, host.copy.may_stop = False, True
    fleet.observe()
    if verb == "replace" and is_decidable and was_applied and "empty" in text:
        fleet.violate(rules.SAFE_ADVICE, f"{what}, and advises emptying a healthy node: {text}")
    if code == 0 and verb == "remove" and is_known:
        host.copy.removed = True
    if is_decidable and code in (0, 1) and leader is fleet.leader():
        is_applied, may_rejoin = rules.is_applied(fleet, verb, name), verb == "remove" and host.process
        if (code == 1 and is_applied and not was_applied) or (code == 0 and not is_applied and not may_rejoin):
            fleet.violate(rules.EXIT_CODE, f"{what}, but the member is now {fleet.member(name)}: {text}")
    return text


def _run(fleet, verb, name):
    servers, peer = fleet.servers(), fleet.names.get(name)  # a reader has no known address
    others = [host for host in servers if host.name != name and "syncobj" in host.traits]
    if others and peer and verb in ("add", "remove"):
        code, text = fleet.shell.run("syncobj_admin", "-conn", others[0].peer, f"-{verb}", peer)
        return {"SUCCESS": 0, "FAIL": 1}.get(text.partition(" ")[0], UNKNOWN) if code == 0 else code, text
    member = f"{name}={peer}" if verb == "add" else name
    words = member, *(("--timeout", "1") if verb == "replace" else ())
    return fleet.shell.run("raftkv", "member", verb, *words, "--server", ",".join(host.client for host in servers))
