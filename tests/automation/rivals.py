"""Checks rule 7. A *rival* is a node that starts empty, from a copy or from a backup while a majority has a leader.

No rival may stop a node of that majority. It may acknowledge a write of its own only if nothing can make it meet them.
The check ends when the operator stops one of the nodes.
"""

from contextlib import suppress
from dataclasses import dataclass

from raftkv.admin.cluster import Admin
from raftkv.errors import RaftkvError
from tests.automation import rules

PROBE_SECONDS = 2


def majority_without(fleet, host):
    """Return the other running members, if they are a majority that follows one leader and has a client port."""
    leader = fleet.leader()
    if leader in (None, host):
        return []
    others = [one for one in fleet.answering() if one is not host and one.leader == leader.name]
    members = [one for one in others if fleet.member(one.name) and one.copy.counts and not one.copy.removed]
    return members if fleet.has_majority(members) and any(one.has_port for one in members) else []


@dataclass
class Rival:
    """One start of a rival.

    Attributes:
        majority: The processes of that majority, by host.
        asks: Whether the rival contacts one of them by itself.
    """

    host: object
    majority: dict
    asks: bool = False

    @classmethod
    def enter(cls, fleet, host, majority, *, asks=False):
        """Check `host` from now on, if there is a `majority`."""
        if majority:
            fleet.rivals[host] = cls(host, {one: one.process for one in majority}, asks)

    def is_over(self):
        return self.host.copy.counts or any(one.process is not process for one, process in self.majority.items())

    def check_writes(self, fleet):
        host = self.host
        must_meet = self.asks or fleet.member(host.name)
        if must_meet and host.leader == host.name and not host.copy.ours and self._serves_apart(fleet):
            names = ", ".join(one.name for one in self.majority)
            fleet.violate(rules.SPARES_MAJORITY, f"{host.name} acknowledges writes beside {names}", host)

    def _serves_apart(self, fleet):
        host, server = self.host, next(one for one in self.majority if one.has_port)
        if not host.has_port:  # only its own program can write
            return host.get("/readyz")[0] == 200 and (status := server.read_status()) and status.leader != host.name
        key = fleet.new_key()
        with suppress(RaftkvError):
            Admin(host.client).ask("SADD", "probes", key, timeout_s=PROBE_SECONDS)
            fleet.shell.record(f"echo SADD probes {key} | raftkv shell --server {host.client}")
            return not Admin(server.client).ask("SISMEMBER", "probes", key)
        return False
