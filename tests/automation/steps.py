"""Carries out a script. Each step is a public method of `Operator` and its arguments, such as "kill n2 n3".

A step that is impossible at present, or that would destroy the last copy of a write, does nothing.
"""

import json
import signal
from contextlib import closing
from typing import NamedTuple

from raftkv.storage.disk import CREATE_ONCE_PATH
from tests.automation import commands, copies, rules
from tests.automation.fleet import Fleet
from tests.automation.hosts import Host, SyncObjHost
from tests.automation.network import Loopback
from tests.automation.repair import repair
from tests.automation.rivals import Rival, majority_without
from tests.automation.shell import Shell
from tests.growth import growing
from tests.waiting import DEADLINE_SECONDS

GLANCE_SECONDS = 3
"""How long the operator waits for something that need not happen. No rule depends on it."""


class Report(NamedTuple):
    """The first violation of each rule, and the run as a shell script."""

    violations: dict[str, str]
    commands: str


def run_script(script, directory, installation, other=None, deadline_s=DEADLINE_SECONDS, stop_at=(), machine=Loopback):
    """Run the steps of `script`, which semicolons separate. Hosts with the trait "other" use that installation.

    The run goes on after a violation, unless the cluster cannot be repaired, or has two histories, or the rule is in `stop_at`.
    """
    shell = Shell(directory, installation)
    with closing(Fleet(shell, deadline_s)) as fleet:
        operator = Operator(fleet, other or installation, machine)
        for step in script.split(";"):
            shell.comment(step.strip())
            action, *words = step.split()
            try:
                getattr(operator, action)(*(fleet.hosts.get(word, word) for word in words))
                fleet.observe()
            except BaseException as error:
                error.add_note("\n".join(shell.lines))
                raise
            if fleet.violations.keys() & {rules.RECOVERS, rules.SPARES_MAJORITY, *stop_at}:
                break
    return Report(fleet.violations, "\n".join(shell.lines))


class Operator:
    def __init__(self, fleet, other, machine):
        self._fleet, self._other, self._machine = fleet, other, machine

    # Settings, which apply from the next start.

    def install(self, label, *traits):
        fleet, kind = self._fleet, SyncObjHost if "syncobj" in traits else Host
        installation = self._other if "other" in traits else fleet.shell.installation
        host = kind(label, traits, fleet.shell, installation, self._machine(fleet.shell))
        fleet.hosts[label], fleet.names[host.name] = host, host.peer

    def switch(self, host):
        """Stop the node, and upgrade it or roll it back."""
        self.close(host)
        host.installation = self._other if self._fleet.is_tested(host) else self._fleet.shell.installation

    def render(self, *hosts):
        """Give `hosts` one setting `cluster` that lists them all."""
        for host in hosts:
            host.settings = {"cluster": ",".join(f"{one.name}={one.peer}" for one in hosts)}

    def existing(self, *hosts):
        for host in hosts:
            if "cluster" in host.settings:
                host.settings["initial_cluster_state"] = "existing"

    def join(self, *hosts):
        """Set `join` to the first other member."""
        for host in hosts:
            others = [one for one in self._fleet if one is not host]
            host.settings = {"join": max(others, key=lambda one: one.copy.admitted).peer}

    def standby(self, *hosts):
        self.join(*hosts)
        for host in hosts:
            host.settings["standby"] = True

    # Processes and directories.

    def create(self, *hosts):
        """Create a cluster. If other hosts may join it, give the initial members the settings for that at once."""
        self.render(*hosts)
        for host in filter(self._fleet.is_tested, hosts):
            if host.has_disk and "syncobj" not in host.traits:
                self._fleet.shell.record(f"mkdir -p {host.directory}; touch {host.directory / CREATE_ONCE_PATH}")
                existing = growing(host.directory)
                host.settings |= existing if len(hosts) < len(self._fleet.hosts) else {}
        self.start(*hosts)
        self._fleet.adopt(hosts[0])
        assert self._fleet.wait(lambda: self._fleet.is_healthy() and self._fleet.write(), DEADLINE_SECONDS)

    def start(self, *hosts):
        for host in hosts:
            if not host.settings:
                self.join(host)
            self._fleet.departed.discard(host.name)
            if not (host.process or host.directory.exists()):
                Rival.enter(self._fleet, host, majority_without(self._fleet, host))
            host.start()

    def close(self, *hosts):
        fleet = self._fleet
        for host in hosts:
            fleet.observe()
            is_visitor = not host.has_disk and host.has_joined and host.copy.admitted
            if (
                is_visitor
                and fleet.is_healthy()
                and all(map(fleet.is_tested, fleet))
                and fleet.view.voters != [host.name]
            ):
                fleet.departed.add(host.name)
            host.stop()

    def kill(self, *hosts):
        for host in hosts:
            host.stop(signal.SIGKILL)

    def wipe(self, *hosts):
        self.kill(*hosts)
        for host in hosts:
            if self._fleet.can_spare(host):
                host.wipe()

    def rename(self, host):
        """Make `host` an empty node with a new name, at the same addresses."""
        if self._fleet.can_spare(host):
            self.close(host)
            host.wipe()
            host.name, host.settings = f"{host.label}-{len(self._fleet.names)}", {}
            self._fleet.names[host.name] = host.peer

    # Copies and backups, which the script names.

    def copy(self, host, name):
        copies.save_directory(self._fleet, host, name)

    def revert(self, host, name):
        if saved := self._fleet.saved.get(name):
            copies.put_back(self._fleet, host, saved)

    def backup(self, name):
        copies.save_backup(self._fleet, name)

    def restore(self, host, name):
        if saved := self._fleet.saved.get(name):
            copies.restore(self._fleet, host, saved)

    # Commands.

    def member(self, verb, host):
        if "syncobj" not in host.traits or self._fleet.serves():  # it would wait half a minute for a leader
            commands.change(self._fleet, verb, host.name)

    def lead(self, host):
        if leader := self._fleet.leader():
            if "syncobj" in host.traits:
                self._fleet.shell.run("syncobj_admin", "-conn", leader.peer, "-transfer", host.peer)
            elif servers := self._fleet.servers():
                self._fleet.shell.run("raftkv", "leader", "transfer", "--to", host.name, "--server", servers[0].client)

    def write(self):
        self._fleet.write()

    def read(self):
        """Run a read-only `SyncObj` to its end, and again while it fails beside a healthy cluster."""
        fleet, outcomes = self._fleet, []

        def has_read():
            outcomes.append(fleet.shell.run("reader", json.dumps({"others": [host.peer for host in fleet.servers()]})))
            return outcomes[-1].code == 0 and "keys:" in outcomes[-1].text

        if not fleet.wait(lambda: not fleet.is_healthy() or has_read(), interval_s=1):
            fleet.violate(rules.RECOVERS, f"a reader cannot read from a healthy cluster: {outcomes[-1]}")
        elif fleet.is_healthy() and not fleet.keys <= set(outcomes[-1].text.split()):
            fleet.violate(rules.RECOVERS, f"a reader lacks acknowledged writes: {outcomes[-1].text}")

    # Waiting.

    def pause(self, seconds):
        self._fleet.wait(lambda: False, max(float(seconds), 0.01))

    def settle(self):
        """Wait until each running node has its place under a leader, or says why it knows none."""
        fleet = self._fleet
        fleet.wait(lambda: all(host.status or host.warnings for host in fleet if host.process))
        fleet.wait(self._is_at_rest, GLANCE_SECONDS)
        for host in fleet:
            # Beside another release, a node may not learn what its peers hold.
            if rules.NAMES_CAUSE not in fleet.violations and all(fleet.is_tested(one) for one in fleet if one.process):
                self._await_explanation(host)

    def _is_at_rest(self):
        fleet = self._fleet
        if not fleet.has_majority(host for host in fleet if host.process):
            return not any(host.leader for host in fleet.answering())
        rows = [host.leader and host.copy.ours and fleet.member(host.name) for host in fleet if host.process]
        return fleet.serves() and not fleet.view.changing and all(row and row.membership != "learner" for row in rows)

    def _await_explanation(self, host):
        def problem():
            return host.status and not host.leader and rules.unexplained(self._fleet, host)

        if not self._fleet.wait(lambda: not problem(), interval_s=1) and (text := problem()):
            self._fleet.violate(rules.NAMES_CAUSE, text)

    def until(self, state, *hosts):
        """Wait until `hosts` have a role or a kind of membership, or are "stopped", "refused" or "following"."""
        fleet = self._fleet

        def has_reached(host):
            match state:
                case "stopped":
                    return not host.process
                case "refused":
                    return any("cluster" in text for text in host.warnings)
                case "following":
                    return host.leader and host.copy.committed
            row = host.leader and fleet.member(host.name)
            return row and state in (row.role, row.membership) and host.copy.ours and not fleet.view.changing

        assert fleet.wait(lambda: fleet.violations or all(map(has_reached, hosts)), DEADLINE_SECONDS), f"not {state}"

    def repair(self):
        repair(self._fleet)
