"""Follows the advice of the nodes until the cluster is healthy, and checks that it has every acknowledged write.

The operator brings only this knowledge of its own: which cluster it wants to keep, and which nodes are gone for good.
Logs also have outdated advice, so each remedy first checks that it still applies.
"""

import re
from pathlib import Path

from tests.automation import advice, commands, rules

MAX_REMEDIES = 30


def repair(fleet):
    _Repair(fleet).run()


class _Repair:
    def __init__(self, fleet):
        self._fleet, self._is_done, self._heard = fleet, False, []
        self._remedies = (
            (advice.OWN_SETTINGS, self._correct_settings),
            (advice.CREATES_AGAIN, self._allow_growth),
            (advice.SERVE_RESTORED, self._serve_restored),
            (advice.EMPTY_THIS, self._start_empty),
            (advice.JOIN, self._join),
            (advice.CHOOSE, self._end_other_cluster),
            (advice.NO_CONTACT, self._find_contact),
            (advice.MEMBER_COMMAND, self._change),
            (advice.RECOVER, self._recover),
            (advice.TRUST_COPY, self._trust_copy),
        )

    def run(self):
        fleet = self._fleet
        self._apply_remedies()
        if not self._is_done and self._upgrade():
            self._apply_remedies()
        if not self._is_done:
            for host, text in self._heard:
                fleet.shell.comment(f"  {host.name} says: {text}")
            fleet.violate(rules.RECOVERS, "following the advice does not bring the cluster back")

    def _apply_remedies(self):
        for _ in range(MAX_REMEDIES):
            if not self._fleet.wait(self._advance, interval_s=0.7) or self._is_done:
                return

    def _advance(self):
        """Finish, or apply one remedy. Return whether that was possible."""
        fleet = self._fleet
        if fleet.is_healthy() and fleet.write():
            self._is_done = True
            return True
        stopped = [host for host in fleet if not host.process and self._is_needed(host)]
        if self._follow([(host, text) for host in stopped for text in host.warnings[-2:]], self._remedies[:-3]):
            return True
        for host in stopped:
            host.settings = host.settings or {"join": self._contact().peer}
            host.start()
        if stopped or self._open_port():
            return True
        running = [host for host in fleet if host.process]
        asked = [host for host in running if not host.leader or host in fleet.servers()[:1]]
        self._heard = [(host, text) for host in asked for text in host.reports().values()]
        for host, text in self._heard:
            rules.check_advice(fleet, host, text)
        self._heard += [(host, text) for host in running for text in dict.fromkeys(host.warnings[-10:])]
        fleet.observe()
        return self._follow(self._heard, self._remedies)

    def _follow(self, heard, remedies):
        for pattern, remedy in remedies:
            for host, text in heard:
                for found in re.finditer(pattern, text):
                    if remedy(host, found):
                        self._fleet.shell.comment(f"  as {host.name} advised: {text[found.start() :][:200]}")
                        return True
        return False

    def _is_needed(self, host):
        return self._fleet.member(host.name) and host.name not in self._fleet.departed and not host.copy.removed

    def _contact(self):
        return max(self._fleet, key=lambda host: (host.copy.admitted, host.copy.ours, host.copy.committed))

    def _open_port(self):
        """Give a member a client port, if no member that has data has one."""
        members = [host for host in self._fleet if host.copy.ours and self._is_needed(host)]
        durable = [host for host in members if host.has_disk and host.status]
        if durable and not any(host.has_port for host in members):
            commands.open_port(durable[0])
            return True
        return False

    def _upgrade(self):
        """Upgrade the nodes of another release, as `doctor` advises. Their own advice may lead nowhere."""
        older = [host for host in self._fleet if not self._fleet.is_tested(host)]
        for host in older:
            host.stop()
            host.installation = self._fleet.shell.installation
        return older

    def _restart(self, host, **settings):
        host.stop()
        host.settings = settings
        host.start()
        return True

    def _correct_settings(self, host, found):
        if host.copy.ours:
            return self._restart(host, cluster=f"{host.name}={host.peer}")
        return self._start_empty(host, found)

    def _allow_growth(self, host, found):
        member = self._fleet.named(found[1])
        if not (member and "cluster" in member.settings) or "initial_cluster_state" in member.settings:
            return False
        return self._restart(member, **member.settings, initial_cluster_state="existing")

    def _serve_restored(self, host, found):
        """End the second cluster beside which the operator's restored node refuses to serve."""
        mark = Path(found[2])
        if not (host.copy.ours and mark.exists()):
            return False
        for stranger in [one for one in self._fleet if self._fleet.is_stranger(one)]:
            stranger.wipe()
        self._fleet.shell.record(f"rm {mark}")
        mark.unlink()
        host.start()
        return True

    def _start_empty(self, host, found):
        if not self._fleet.can_spare(host):
            return False
        host.wipe()
        return self._restart(host, join=self._contact().peer)

    def _join(self, host, found):
        is_ours = any(one.peer == found[2] for one in self._fleet.answering())
        return is_ours and self._join_if_apart(self._fleet.named(found[1]), found[2])

    def _join_if_apart(self, host, address):
        if host and "syncobj" in host.traits and self._joins_ours(host):
            return False  # it now waits until a member adds it
        is_empty = host and host.status and not host.copy.committed
        is_apart = is_empty and host.status.report.cluster_id != self._fleet.identity[0]
        return is_apart and self._restart(host, join=address)

    def _joins_ours(self, host):
        return any(one.peer == host.settings.get("join") for one in self._fleet.answering())

    def _end_other_cluster(self, host, found):
        strangers = [one for one in self._fleet if self._fleet.is_stranger(one)]
        for one in strangers:
            one.wipe()
        return [self._restart(one, join=self._contact().peer) for one in strangers]

    def _find_contact(self, host, found):
        """Give a node another contact, if its settings name no node that has data."""
        has_contact = any(one.peer in str(host.settings) for one in self._fleet if one.copy.ours and one.process)
        contact = self._contact()
        return (
            not (host.status or host.copy.ours or has_contact)
            and contact.status
            and self._restart(host, join=contact.peer)
        )

    def _change(self, host, found):
        fleet, (verb, name) = self._fleet, found.groups()
        row = fleet.serves() and fleet.servers() and not fleet.view.changing and fleet.member(name)
        if not row or not (row.role == "not_admitted" if verb == "replace" else fleet.named(name) is None):
            return False
        commands.change(fleet, verb, name)
        return True

    def _recover(self, host, found):
        """Follow the manual's procedure, but only if a majority is lost."""
        fleet = self._fleet
        if (
            fleet.leader()
            or fleet.has_majority(fleet)
            or any(one.copy.ours and one.process and not one.status for one in fleet)
        ):
            return False
        if fleet.has_majority(fleet, without=fleet.departed):
            fleet.violate(
                rules.RECOVERS, f"the majority needs {sorted(fleet.departed)}, which closed while it was healthy"
            )
        members = [one for one in fleet if self._is_needed(one)]
        for one in fleet:
            one.stop()
        survivor = max((one for one in fleet if one.copy.ours), key=self._newest_entry)
        done = fleet.shell.run("raftkv", "recover", "--data-dir", str(survivor.directory), "--cluster-name", "raftkv")
        assert done.code == 0, done.text
        for one in fleet:
            if one is not survivor:
                one.wipe()
                if survivor.peer not in str(one.settings):
                    one.settings = {"join": survivor.peer}
        survivor.copy.removed = False
        survivor.start()
        fleet.adopt(survivor)
        for one in members:
            one.start()
        return True

    def _trust_copy(self, host, found):
        """Follow the manual if a copy keeps waiting for a voter that is lost for good, or is no member any more.

        A voter that was replaced after the copy is lost for good too: the copy waits for its former data directory.
        """
        replaced = {node.name for node in host.status.nodes if node.role == "not_admitted"} if host.status else set()
        awaited = [self._fleet.named(name) for name in found[1].split(", ")]
        if not host.copy.is_old or all(one and one.copy.admitted and one.name not in replaced for one in awaited):
            return False
        host.stop()
        host.start(trust_copy=found[2])
        return True

    def _newest_entry(self, host):
        shown = self._fleet.shell.run("raftkv", "recover", "--data-dir", str(host.directory), "--show").text
        found = re.search(r"newest entry is (\d+) of term (\d+)", shown)
        return (int(found[2]), int(found[1])) if found else (0, 0)
