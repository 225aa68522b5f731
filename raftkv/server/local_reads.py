"""Lets the threads of an embedding program read the node's state directly, without a request to the event loop.

A thread reads the store while the node may be writing to it. As in a seqlock, the state machine increments
`KvMachine.write_sequence` before and after each write, and a read that overlaps a write is discarded. Every answer therefore
reflects a single state.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import Final

from msgspec import Struct

from raftkv.codec.resp import encode_reply
from raftkv.errors import RaftkvError
from raftkv.kv.command import Kind, Trait
from raftkv.kv.commands.table import names_with, parse_request
from raftkv.kv.cost_limits import TooSlowForLoop
from raftkv.kv.replies import CommandError, Reply
from raftkv.kv.state_machine import KvMachine
from raftkv.membership.join import is_committed_member
from raftkv.raft import Role
from raftkv.replica.replica import Replica
from raftkv.threads import current

Args = tuple[bytes, ...]

_ATTEMPTS: Final = 3
_MAX_CACHED: Final = 4096
_MAX_CACHED_BYTES: Final = 1024
_VOLATILE: Final = names_with(Trait.VOLATILE)


class Encoded(Struct, frozen=True):
    """A reply, encoded as RESP3."""

    data: bytes


class NotLocal(Struct, frozen=True):
    """Means that the read must be sent to the node as an ordinary request."""


Answer = bytes | int | None | Encoded | NotLocal
NOT_LOCAL: Final = NotLocal()


class KeyNotifier:
    """Wakes the threads that wait for elements at a key. Called after an entry that may have added some."""

    def __init__(self) -> None:
        self.count = 0
        self._changed = threading.Condition()

    def __call__(self) -> None:
        with self._changed:
            self.count += 1
            self._changed.notify_all()

    def wait(self, known: int, timeout_s: float) -> None:
        """Wait until `count` differs from `known`, for at most `timeout_s` seconds."""
        with self._changed:
            self._changed.wait_for(lambda: self.count != known, timeout_s)


def _expiry_may_stall(replica: Replica) -> bool:
    """Return whether data may expire with no entry to delete it. Only the node's own read path knows the time."""
    return replica.leader is None and replica.machine.next_expiry_ms is not None


class LocalReader:
    """Reads the state of the node in this process. Thread-safe.

    Args:
        replica: returns the node's replica, or None if the node has not started or has failed.
        notifiers: the notifier of each watched key, shared with the router.
    """

    def __init__(self, replica: Callable[[], Replica | None], notifiers: dict[bytes, KeyNotifier]) -> None:
        self._replica = replica
        self._notifiers = notifiers
        self._cache: tuple[KvMachine | None, int, dict[Args, Answer]] = (None, 0, {})
        """A cache of short answers, with the state machine and the moment for which they are valid."""

    def end(self) -> None:
        """Stop serving reads and wake all waiting threads, because the node is stopping."""
        self._replica = lambda: None
        for notifier in tuple(self._notifiers.values()):
            notifier()

    def notifier_for(self, key: bytes) -> KeyNotifier | None:
        """Return the notifier for `key`, which is kept as long as the node runs; None if another process runs it."""
        notifier = self._notifiers.get(key)
        return self._notifiers.setdefault(key, KeyNotifier()) if notifier is None else notifier

    def report_changes(self, changed: Callable[[bool], None]) -> None:
        """Call `changed` now, and before clients hear of each later change of the state or the leader.

        Its argument says whether the answers to reads stay the same until the next call.
        """
        replica = self._replica()
        if replica is not None:
            reporting = threading.Lock()

            def report() -> None:
                with reporting:
                    changed(replica.ready_to_serve and not _expiry_may_stall(replica))

            replica.on_change = report
            report()

    @property
    def leads(self) -> bool:
        """Whether the node considers itself the leader."""
        replica = self._replica()
        return replica is not None and replica.raft.role is Role.LEADER

    @property
    def leader(self) -> str | None:
        """The leader that the node knows, if any."""
        replica = self._replica()
        return None if replica is None else replica.leader

    @property
    def is_committed_member(self) -> bool:
        """Whether a committed configuration lists this node, rather than an earlier one of the same name."""
        replica = self._replica()
        return replica is not None and is_committed_member(replica.raft)

    def read(self, args: Args) -> Answer:
        """Execute a read. Return `NOT_LOCAL` if it is slow, the state is unavailable, or writes keep interfering."""
        replica = self._replica()
        if replica is None or (replica.leader is None and _expiry_may_stall(replica)):
            return NOT_LOCAL
        machine, moment, known = self._cache
        if machine is not replica.machine or moment != machine.write_sequence or not replica.ready_to_serve:
            return self._read(replica, args)
        answer = known.get(args, NOT_LOCAL)
        return self._read(replica, args) if answer is NOT_LOCAL else answer

    def _read(self, replica: Replica, args: Args) -> Answer:
        if args[0].lower() in _VOLATILE or current.serves_node:  # a finalizer, whose thread may hold the store's lock
            return NOT_LOCAL
        for _ in range(_ATTEMPTS):
            machine = replica.machine
            moment = machine.write_sequence
            if moment % 2 or not replica.ready_to_serve:
                continue
            nested = current.reads_locally
            try:
                current.reads_locally = True
                command = parse_request(args)
                if command.kind is not Kind.READ or command.slow:
                    return NOT_LOCAL
                reply = machine.read_concurrently(command)
            except CommandError as error:
                return Encoded(encode_reply(error.failure, 3))
            except (TooSlowForLoop, RaftkvError):  # the node's own read path handles these
                return NOT_LOCAL
            finally:
                current.reads_locally = nested
            if machine.write_sequence == moment and replica.machine is machine:
                return self._to_answer(machine, moment, args, reply)
        return NOT_LOCAL

    def _to_answer(self, machine: KvMachine, moment: int, args: Args, reply: Reply) -> Answer:
        """Convert `reply` to an answer, and cache it for this moment if it is short and immutable."""
        if reply is not None and type(reply) is not int and type(reply) is not bytes:
            return Encoded(encode_reply(reply, 3))
        if type(reply) is bytes and len(reply) > _MAX_CACHED_BYTES:
            return reply
        cached_machine, cached_moment, known = self._cache
        if cached_machine is not machine or cached_moment != moment or len(known) >= _MAX_CACHED:
            known = {}
            self._cache = machine, moment, known
        known[args] = reply
        return reply
