"""The locks of an attempt. A lock under which the task wrote covers and fences the commit of those writes.

A child runs one attempt at a time, so this concerns every lock, semaphore and election that the process acquires
meanwhile, in any thread. In an application's own process, it concerns those of the attempt's context.

- If `job.writes` has grown while a grant was held, its release is put off until the cluster has answered the commit.
  The commit checks the token, so it fails if the lock was lost.
- If the task acquires such a lock again, it gets the same grant back.
- Keeping locks longer than the task asked for could deadlock two tasks that take them in different orders. So an attempt
  gives up if others wait for a lock that it keeps, while the one that it wants stays with the same holders for too long.
  That time is short if the names are out of order, because every cycle has such a wait. The task then starts over.
- A task without retries fails instead, so the short time applies to it only if it finds the cycle. For that, a waiting
  attempt marks each of its grants with a further lock, whose value is the name that it waits for.
- The same goes for waiting on a task that needs the lock. Starting over would not help there, so the attempt fails.
"""

import asyncio
import random
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from itertools import dropwhile
from typing import Final

from raftkv.client.command import AnyCommand, read
from raftkv.client.replies import as_is
from raftkv.coordination.backend import RETRY_S, Backend
from raftkv.coordination.grants import Custodian
from raftkv.coordination.keeper import KeptLease
from raftkv.errors import InvalidRequest, LockLost, RaftkvError, Refused, ReplyError, Uncertain
from raftkv.objects.transactions.writes import ViewWrite
from raftkv.support import polling
from raftkv.tasks.control import Deadlock, Postponed
from raftkv.tasks.handle import text
from raftkv.tasks.job import Job
from raftkv.tasks.link import OwnClient

OUT_OF_ORDER_WAIT_S: Final = 1.0
IN_ORDER_WAIT_S: Final = 30.0

_OVERWRITES: Final = {
    "SET": (1, 0), "SETEX": (1, 0), "PSETEX": (1, 0), "MSET": (1, 2), "HSET": (2, 2), "HMSET": (2, 2), "LSET": (2, 0),
}  # fmt: skip
"""For the commands that replace a value: the position of the first key or field, and the distance to the next."""
_COUNTED_OVERWRITES: Final = ("MSETEX", "HSETEX")
"""These replace values too. Their pairs follow a count."""


@dataclass(eq=False)
class _Hold:
    """`since` is the number of writes when the task last acquired it, or None once the task has released it."""

    backend: Backend
    name: bytes
    token: int
    lease: KeptLease
    since: int | None
    sections: list[Sequence[AnyCommand]] = field(default_factory=list)
    """The writes between each acquisition and its release."""
    loop: asyncio.AbstractEventLoop | None = field(default_factory=asyncio._get_running_loop)

    def change_lease(self, change: Callable[[KeptLease], None]) -> None:
        """Apply `change` to the lease. That of an asyncio lock belongs to its event loop, while that runs."""
        with suppress(RuntimeError):  # the loop is closed, which has ended the lease
            if self.loop is not None and self.loop.is_running():
                self.loop.call_soon_threadsafe(change, self.lease)
            else:
                change(self.lease)

    def command(self, name: str) -> AnyCommand:
        return read(as_is, name, self.name, self.token)  # a token makes even a release safe to repeat


class AttemptLocks(Custodian):
    """Follows the locks of the attempt `job`. `own` reaches the cluster that commits it."""

    def __init__(self, job: Job, own: OwnClient) -> None:
        self.job, self._writes = job, job.writes
        self._blocked: dict[bytes, tuple[object, float]] = {}
        """For each lock that it waits for: its holders, and how long it had waited when it first saw them."""
        self._marks: dict[bytes, tuple[_Hold, int]] = {}
        """For each mark: the grant that it describes, and its own token."""
        self._own = own
        self._mutex = threading.RLock()
        self._holds: dict[KeptLease, _Hold] = {}
        self._others: dict[int, OwnClient] = {}
        self._ended = False

    def granted(self, backend: Backend, name: bytes, token: int, lease: KeptLease) -> None:
        self._unmark()
        with self._mutex:
            self._blocked.pop(name, None)
            if not self._ended:
                self._holds.setdefault(lease, _Hold(backend, name, token, lease, None)).since = len(self._writes)

    def keeps(self, lease: KeptLease) -> bool:
        with self._mutex:
            hold = self._holds.get(lease)
            if hold is None:
                return False
            if hold.since is not None and (section := self._writes.since(hold.since)):
                hold.sections.append(section)
            hold.since = None
            if not hold.sections:
                del self._holds[lease]
            return bool(hold.sections)

    def kept(self, name: bytes) -> list[tuple[int, KeptLease]]:
        return [(hold.token, hold.lease) for hold in self._kept() if hold.name == name]

    @contextmanager
    def handing_back(self, lease: KeptLease) -> Iterator[bool]:
        with self._mutex:
            yield not self._ended and lease in self._holds and self._holds[lease].since is None

    def check_wait(self, name: bytes, waited_s: float) -> None:
        kept = self._kept()
        if not self._holds or self._ended or waited_s < OUT_OF_ORDER_WAIT_S / 4:
            return
        self._mark(name)
        holders, known = _queue_of(self._own, name)[1], self._blocked.get(name)
        if known is None or known[0] != holders:
            known = self._blocked[name] = holders, waited_s
        jitter = random.uniform(1, 2)  # so that the tasks of a cycle do not all give up
        for hold in kept:
            limit_s = jitter * (OUT_OF_ORDER_WAIT_S if name < hold.name else IN_ORDER_WAIT_S)
            if waited_s - known[1] > limit_s and _queue_of(self._client_of(hold), hold.name)[0]:
                self._give_up(
                    f"it waited {waited_s:.1f} s for the lock {text(name)!r} while it kept {text(hold.name)!r}",
                    may_fail=waited_s - known[1] > jitter * IN_ORDER_WAIT_S or self._depends_on(name, hold),
                )

    def _mark(self, wanted: bytes) -> None:
        with self._mutex:
            for hold in self._holds.values():
                if (mark := _mark_of(hold.name, hold.token)) not in self._marks:
                    with suppress(RaftkvError):  # the long limit still ends a deadlock
                        client = self._client_of(hold).client()
                        reply = client.execute("RAFTKV.LOCK.ACQUIRE", mark, hold.lease.id, "VALUE", wanted)
                        self._marks[mark] = hold, reply[0]

    def _unmark(self) -> None:
        with self._mutex:
            marks, self._marks = self._marks, {}
        for mark, (hold, token) in marks.items():
            with suppress(RaftkvError):  # it ends with the lease
                self._client_of(hold).client().run(read(as_is, "RAFTKV.LOCK.RELEASE", mark, token))

    def _depends_on(self, wanted: bytes, hold: _Hold) -> bool:
        """Return whether a holder of `wanted` waits for `hold`, directly or through other attempts."""
        names = [wanted]
        for name in names:
            for token, _, _ in _queue_of(self._own, name)[1]:
                marks = _queue_of(self._own, _mark_of(name, token))[1]
                names.extend(value for _, _, value in marks if value not in names)
        return hold.name in names

    def _give_up(self, reason: str, *, may_fail: bool) -> None:
        with suppress(Refused, Uncertain):  # the wait goes on
            task = self._own.client().run(read(as_is, "RAFTKV.TASK.SHOW", self.job.id))
            if task and task[b"retries"]:
                raise Postponed(reason)
            if not may_fail:
                return
            raise Deadlock(
                f"{reason} for its commit, and committed nothing; take the locks in the order of their names, write "
                "through lock.transaction(), or allow retries"
            )

    def check_wait_for_task(self, waited_s: float) -> None:
        if waited_s <= IN_ORDER_WAIT_S or self._ended:
            return
        for hold in self._kept():
            if _queue_of(self._client_of(hold), hold.name)[0]:
                raise InvalidRequest(
                    f"the task has waited {waited_s:.0f} s for another task, while others wait for the lock "
                    f"{text(hold.name)!r}, which it keeps until it commits; write through lock.transaction(), "
                    "use a follow-up task, or wait with a timeout"
                )

    def _kept(self) -> list[_Hold]:
        with self._mutex:
            return [hold for hold in self._holds.values() if hold.since is None]

    @property
    def any(self) -> bool:
        """Whether a lock covers the commit."""
        return bool(self._holds)

    def checks(self) -> list[AnyCommand]:
        """Return the commands that fence the commit. Call this once the writes have ended.

        A lock in another cluster cannot fence it, and is checked now instead.

        Raises:
            LockLost: A lock is known to be lost.
            InvalidRequest: The task may have lost an update of its own.
        """
        with self._mutex:
            self._ended = True
            for lease, hold in tuple(self._holds.items()):
                if hold.since is not None and (section := self._writes.since(hold.since)):
                    hold.sections.append(section)
                if not hold.sections:
                    del self._holds[lease]
            holds = [*self._holds.values()]
        checks = []
        for hold in holds:
            _check_sections(hold)
            if hold.backend.source == self._own.source or _is_held(self._own, hold):
                checks.append(hold.command("RAFTKV.LOCK.CHECK"))
            elif not _is_held(self._client_of(hold), hold):
                raise LockLost(f"the lock {text(hold.name)!r} was lost before the task's writes could commit")
        return checks

    def release(self) -> None:
        """Release the locks that were kept. Those that the task still holds are left to it."""
        with self._mutex:
            self._ended = True
            kept, self._holds = self._kept(), {}
            if Custodian.of_process is self:
                Custodian.of_process = None
        self._unmark()
        for hold in kept:
            released = False
            with suppress(RaftkvError):
                released = self._client_of(hold).client().run(hold.command("RAFTKV.LOCK.RELEASE"))
            hold.change_lease(KeptLease.keep_as_spare if released else KeptLease.revoke_in_background)
        for other in [*self._others.values()]:
            other.close()

    def _client_of(self, hold: _Hold) -> OwnClient:
        """The task's client of the lock may be closed by now, or be bound to an event loop."""
        source = hold.backend.source
        return self._own if source == self._own.source else self._others.setdefault(id(source), OwnClient(source))


def _mark_of(name: bytes, token: int) -> bytes:
    return b"%s:%d:waits-for" % (name, token)


def _queue_of(own: OwnClient, name: bytes) -> tuple[int, list[tuple[int, int, bytes]]]:
    """Return the number of waiters and the holders of a lock, or none if the cluster does not report them."""
    with suppress(Refused, Uncertain, ReplyError):
        _, waiters, holders = own.client().run(read(as_is, "RAFTKV.LOCK.HOLDERS", name))
        return waiters, holders
    return 0, []


def _is_held(own: OwnClient, hold: _Hold) -> bool:
    """Ask a cluster whether `hold` is valid there, waiting out an outage."""
    while True:
        try:
            own.client().run(hold.command("RAFTKV.LOCK.CHECK"))
        except Refused, Uncertain:
            polling.sleep(RETRY_S)
        except ReplyError as error:
            if error.code not in ("LOCKLOST", "NOPERM"):
                raise
            return False
        else:
            return True


def _check_sections(hold: _Hold) -> None:
    """Refuse to replace what an earlier section wrote: the new value may come from a read that did not see that."""
    written: set[tuple[bytes, ...]] = set()
    for section in hold.sections if len(hold.sections) > 1 else ():
        for command in section:
            if type(command) is ViewWrite:  # a view does see the earlier writes
                continue
            overwrites = command.name in _OVERWRITES or command.name in _COUNTED_OVERWRITES
            if overwrites and not written.isdisjoint(_targets(command)):
                raise InvalidRequest(
                    f"the task took the lock {text(hold.name)!r} again and replaced its own write with {command.name}, "
                    "but job.writes are not visible before the task ends; take the lock once, or write through "
                    "lock.transaction()"
                )
        written.update(target for command in section for target in _targets(command))


def _targets(command: AnyCommand) -> list[tuple[bytes, ...]]:
    """The keys, or the keys with their fields, that `command` writes."""
    args = command.args
    if command.name == "MSETEX" and len(args) > 1 and args[1].isdigit():
        return [(key,) for key in args[2::2][: int(args[1])]]
    if command.name == "HSETEX":
        pairs = [*dropwhile(lambda word: word.upper() != b"FIELDS", args[2:])][2:]
        return [(args[1], name) for name in pairs[::2]]
    first, step = _OVERWRITES.get(command.name, (2 if command.name.startswith("H") else 1, 0))
    return [(*args[1:first], each) for each in args[first :: step or len(args)]]
