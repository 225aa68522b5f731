"""The state of a node in this process, for threads of the program around it: what they read costs the node no request.

A thread reads the store while the node writes to it. What always holds: an answer is that of one moment. The machine counts the beginning
and the end of each write (`KvMachine.write_sequence`); an answer in the middle of which something was written is thrown away.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import Final

from msgspec import Struct

from raftkv.codec.resp import encode_reply
from raftkv.errors import RaftkvError
from raftkv.kv.command import Kind
from raftkv.kv.commands.table import parse_request
from raftkv.kv.cost_limits import TooSlowForLoop
from raftkv.kv.replies import CommandError, Reply
from raftkv.kv.state_machine import KvMachine
from raftkv.membership.join import is_committed_member
from raftkv.raft import Role
from raftkv.replica.replica import Replica

Args = tuple[bytes, ...]

_ATTEMPTS: Final = 3
_MOST_KEPT: Final = 4096
_KEPT_BYTES: Final = 1024
_OF_MORE: Final = frozenset(
    {
        b"HPTTL",
        b"HRANDFIELD",
        b"HTTL",
        b"PTTL",
        b"RANDOMKEY",
        b"SRANDMEMBER",
        b"TTL",
        b"XINFO",
        b"XPENDING",
        b"ZRANDMEMBER",
    }
)
"""What depends on more than the state: on the time, or on chance."""


class Encoded(Struct, frozen=True):
    """A reply as RESP3 has it."""

    data: bytes


class NotLocal(Struct, frozen=True):
    """The node is to be asked."""


Answer = bytes | int | None | Encoded | NotLocal
NOT_LOCAL: Final = NotLocal()


class KeyNotifier:
    """Counts how often elements may have come to a key, for threads that wait for some. The node calls it when it has applied them."""

    def __init__(self) -> None:
        self.count = 0
        self._changed = threading.Condition()

    def __call__(self) -> None:
        with self._changed:
            self.count += 1
            self._changed.notify_all()

    def wait(self, known: int, timeout_s: float) -> None:
        """Wait until the count is no longer `known`, for `timeout_s` seconds at most."""
        with self._changed:
            self._changed.wait_for(lambda: self.count != known, timeout_s)


class LocalReader:
    """What the node has, as far as `replica` has a state to show. It tells `news` what comes to their keys."""

    def __init__(self, replica: Callable[[], Replica | None], news: dict[bytes, KeyNotifier]) -> None:
        self._replica = replica
        self._news = news
        self._known: tuple[KvMachine | None, int, dict[Args, Answer]] = (None, 0, {})
        """Short answers that were given lately, and the machine and the moment that they are of."""

    def end(self) -> None:
        """The node ends: there is nothing to be read here any more."""
        self._replica = lambda: None
        for news in tuple(self._news.values()):
            news()

    def notifier_for(self, key: bytes) -> KeyNotifier:
        """What there is to wait for at `key`. It is kept as long as the node runs."""
        news = self._news.get(key)
        return self._news.setdefault(key, KeyNotifier()) if news is None else news

    @property
    def leads(self) -> bool:
        """Whether the node takes itself for the leader."""
        replica = self._replica()
        return replica is not None and replica.raft.role is Role.LEADER

    @property
    def is_committed_member(self) -> bool:
        """Whether the cluster counts on the node, and not on one that had its name before."""
        replica = self._replica()
        return replica is not None and is_committed_member(replica.raft)

    def read(self, args: Args) -> Answer:
        """The reply to a read. `NOT_LOCAL`: it takes long, or the node has no state that may be read, or is writing all the time."""
        replica = self._replica()
        if replica is None:
            return NOT_LOCAL
        machine, moment, known = self._known
        if machine is not replica.machine or moment != machine.write_sequence or not replica.ready_to_serve:
            return self._read(replica, args)
        answer = known.get(args, NOT_LOCAL)
        return self._read(replica, args) if answer is NOT_LOCAL else answer

    def _read(self, replica: Replica, args: Args) -> Answer:
        if args[0].upper() in _OF_MORE:
            return NOT_LOCAL
        for _ in range(_ATTEMPTS):
            machine = replica.machine
            moment = machine.write_sequence
            if moment % 2 or not replica.ready_to_serve:
                continue
            try:
                command = parse_request(args)
                if command.kind is not Kind.READ or command.slow:
                    return NOT_LOCAL
                reply = machine.read_concurrently(command)
            except CommandError as error:
                return Encoded(encode_reply(error.failure, 3))
            except (TooSlowForLoop, RaftkvError):  # the node knows what to do about it
                return NOT_LOCAL
            if machine.write_sequence == moment and replica.machine is machine:
                return self._kept(machine, moment, args, reply)
        return NOT_LOCAL

    def _kept(self, machine: KvMachine, moment: int, args: Args, reply: Reply) -> Answer:
        """`reply` as an answer, which is kept for this moment if it is short and cannot be changed."""
        if reply is not None and type(reply) is not int and type(reply) is not bytes:
            return Encoded(encode_reply(reply, 3))
        if type(reply) is bytes and len(reply) > _KEPT_BYTES:
            return reply
        of_machine, of_moment, known = self._known
        if of_machine is not machine or of_moment != moment or len(known) >= _MOST_KEPT:
            known = {}
            self._known = machine, moment, known
        known[args] = reply
        return reply
