"""The faults that change the membership: remove a member and add it again, or wipe a member and replace it.

Each follows the manual's procedure while other faults go on, so any request may be lost, refused or undone by a new
leader. `MemberChange.advance` therefore reads the leader's status, and asks for whatever is still missing. A request
names the configuration that it changes, so a delayed one cannot take effect after a later one.

The node is in `Members.changing` until it votes again. The nemesis chooses the node.
"""

import time
from abc import ABC, abstractmethod

from raftkv.admin.cluster import Admin
from raftkv.client.direct import Unreachable
from raftkv.codec.status import ClusterStatus
from raftkv.errors import ReplyError
from raftkv_cli.chaos.nodes import Members

STEP_SECONDS = 0.2
"""The least time between two steps, because each asks every node for its status."""
REQUEST_SECONDS = 1.0


def leader_status(members: Members) -> ClusterStatus | None:
    """Return the leader's own status, or None if no leader answers or a membership change is in progress."""
    leader = members.leader()
    status = None if leader is None else members.status(leader)
    return status if status is not None and status.leader == leader and not status.changing else None


def request_change(members: Members, status: ClusterStatus, *words: str) -> bool:
    """Ask the leader of `status` for a change. Return False if it refused, and True if the change may have begun."""
    leader = Admin(members.nodes.spec(status.leader or "").client)
    try:
        leader.ask("RAFTKV.CHANGE", str(status.configuration), *words, timeout_s=REQUEST_SECONDS)
    except ReplyError as error:
        return error.code == "UNCERTAIN"
    except Unreachable:
        pass
    return True


class MemberChange(ABC):
    """Takes the node `name` out of the voters, and brings it back."""

    def __init__(self, members: Members, name: str) -> None:
        self.name = name
        self._members = members
        self._next_step = 0.0

    def begin(self) -> bool:
        """Inject the fault. Return False if the cluster is not ready for it."""
        status = leader_status(self._members)
        if status is None or not self._begin(status):
            return False
        self._members.changing.add(self.name)
        return True

    def advance(self) -> bool:
        """Take the next step. Return True once the node votes again."""
        if time.monotonic() < self._next_step:
            return False
        status = leader_status(self._members)
        is_done = status is not None and self._step(status)
        self._next_step = time.monotonic() + STEP_SECONDS
        if is_done:
            self._members.changing.discard(self.name)
            self._members.leaving.discard(self.name)
        return is_done

    @abstractmethod
    def _begin(self, status: ClusterStatus) -> bool: ...

    @abstractmethod
    def _step(self, status: ClusterStatus) -> bool: ...

    def _votes(self, status: ClusterStatus) -> bool:
        """Return whether the leader counts the node's current process, as opposed to one that has been killed."""
        pid = self._members.nodes.running[self.name].pid
        return any(node.name == self.name and node.counts and node.pid == pid for node in status.nodes)


class Removal(MemberChange):
    """Removes a running member, which may be the leader, and adds it again with its data."""

    _was_removed = False
    _was_restarted = False

    def _begin(self, status: ClusterStatus) -> bool:
        has_begun = request_change(self._members, status, "remove", self.name)
        if has_begun:
            self._members.leaving.add(self.name)
        return has_begun

    def _step(self, status: ClusterStatus) -> bool:
        members, name = self._members, self.name
        if all(node.name != name for node in status.nodes):
            self._was_removed, self._was_restarted = True, False
            request_change(members, status, "add", f"{name}={members.peer_address(name)}")
            return False
        if not self._was_removed:
            request_change(members, status, "remove", name)
            return False
        if not self._was_restarted:  # the old process may still be about to stop
            members.kill(name)
            self._was_restarted = True
        members.start(name)
        return self._votes(status)


class Replacement(MemberChange):
    """Kills a member, deletes its data, starts it empty, and admits it."""

    _was_requested = False

    def _begin(self, status: ClusterStatus) -> bool:
        members = self._members
        others = [name for name in members.names if name != self.name]
        members.kill(self.name)
        members.wipe(self.name, joins=status.leader if status.leader in others else others[0])
        return True

    def _step(self, status: ClusterStatus) -> bool:
        self._members.start(self.name)
        if any(node.name == self.name and node.role == "not_admitted" for node in status.nodes):
            self._was_requested |= request_change(self._members, status, "replace", self.name)
            return False
        return self._was_requested and self._votes(status)
