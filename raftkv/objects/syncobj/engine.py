"""What makes an object of PySyncObj's kind follow the cluster: a node, a state that follows a journal there, and ticks.

What always holds:

- Methods are applied, and callbacks called, by the thread that ticks, one after the other. Only what waits for the network and the disk
  happens elsewhere.
- Nothing is applied before the constructors are through, or the object is first used: they set what the state begins with.
- Whoever waits for an outcome is told one when the object ends.
- A program that ticks by itself, and has stopped, leads no more if there is another who can: by who leads, programs tell who is to act.
"""

from __future__ import annotations

import atexit
import os
import sys
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any, Final
from weakref import WeakSet

import structlog
from pysyncobj import FAIL_REASON, SyncObjException
from pysyncobj.syncobj import AsyncResult

from raftkv.errors import (
    CannotListen,
    DirectoryInUse,
    InvalidRequest,
    NotLeader,
    RaftkvError,
    Refused,
    Unavailable,
    Uncertain,
)
from raftkv.objects.machine.journal import Journal
from raftkv.objects.machine.journal_follower import Host
from raftkv.objects.syncobj.calls import Callback, Waiting, reason_of
from raftkv.objects.syncobj.member import Member
from raftkv.objects.syncobj.positions import with_number
from raftkv.objects.syncobj.signed_pickle import Kind, Seal, marked, own
from raftkv.objects.syncobj.state import ObjectState, Outcome

JOURNAL: Final = "syncobj"
_START_SECONDS: Final = 30.0
_PAUSE_SECONDS: Final = 0.05
_CATCH_UP_SECONDS: Final = 5.0
_WATCH_SECONDS: Final = 0.25
_MOST_DOUBLINGS: Final = 6
_END_SECONDS: Final = 5.0
"""How long the end of an object waits for a method or a callback that runs."""
_ROLES: Final = {"leader": 2, "candidate": 1, "pre_candidate": 1}
"""As `onStateChanged` and `getStatus` number them; all others are followers."""

_events: structlog.typing.FilteringBoundLogger = structlog.get_logger("raftkv")


class Engine:
    """See the module.

    Args:
        member: the node.
        state: the object and its consumers.
        seal: that of the journal.
        conf: the configuration of PySyncObj, which the program may change at any time.
    """

    def __init__(self, member: Member, state: ObjectState, seal: Seal, conf: Any) -> None:
        self.member = member
        self.state = state
        self.conf = conf
        self.ready = False
        """Whether the state has been up to date once."""
        self.on_tick: list[Callable[[], object]] = []
        self.bound = threading.Event()
        """The node can be reached, or will never be: see `failure`."""
        self.failure: Exception | None = None
        self._journal = Journal(member.node, JOURNAL, seal)
        self.host = Host(self._journal, state, patient=True)
        self._beginning = threading.Lock()
        self._begun = False
        self._caught_up = False
        self._role = 0
        self._ticking: int | None = None
        self._ticked_s = time.monotonic()
        """When the last tick ended."""
        self._turn = threading.Lock()
        self._late: deque[tuple[Callable[..., object], tuple[object, ...]]] = deque()
        """What waits for the next tick."""
        self._calling = False
        """Whether a tick is in the middle of a callback."""
        self._closing = threading.Event()
        self.compacts = False
        """Whether the next tick is to have the state saved: only between two entries is it whole."""
        self._thread: threading.Thread | None = None
        self._tried = threading.Event()
        """The first attempt to start is over."""
        _engines.add(self)

    # The beginning.

    def start(self) -> None:
        """Start the node, and come back when it can be reached. If its address or directory is in use, that is tried again: meanwhile an
        object that ticks by itself goes on, and others wait. One that only follows may have to wait for a cluster, and comes back at once.

        Raises:
            RaftkvError: it will never start.
            SyncObjException: that was so too often, and the object has no thread that could tell later.
        """
        threading.Thread(target=self._live, name=f"syncobj-{self.member.name}", daemon=True).start()
        if not self.member.reads_only:
            if self.conf.autoTick:
                self._tried.wait(_START_SECONDS)
            else:
                while not self.bound.wait(_PAUSE_SECONDS):
                    pass  # on Windows Ctrl-C is heard only between two waits
        if isinstance(self.failure, RaftkvError) or (self.failure is not None and not self.conf.autoTick):
            raise self.failure

    def _live(self) -> None:
        """Everything that waits for the network or the disk."""
        if not self._bind():
            return
        if not self.conf.autoTick:
            threading.Thread(target=self._watch_ticks, name=f"syncobj-{self.member.name}-watch", daemon=True).start()
        while not self._closing.is_set():
            try:
                self.member.node.wait(_CATCH_UP_SECONDS)
                self.host.catch_up(_CATCH_UP_SECONDS)
                self.member.cluster(now=True)  # who is ready knows who leads
            except (Refused, Uncertain):
                self._closing.wait(_PAUSE_SECONDS)
            except Exception as error:  # the node has failed, as when its disk has
                self.host.fail(error)
                return
            else:
                self._caught_up = True
                threading.Thread(
                    target=self.host.keep_saving, name=f"syncobj-{self.member.name}-save", daemon=True
                ).start()
                self.host.keep_sending()

    def _bind(self) -> bool:
        """Start the node, as often as it takes; False if that is over."""
        attempts = 0
        while not self._closing.is_set():
            try:
                self.member.start()
                self._journal.where = self.member.node
                self.bound.set()
                return True
            except Exception as error:
                attempts += 1
                in_use = isinstance(
                    error, CannotListen | DirectoryInUse
                )  # as by one that was destroyed, and still ends
                if not in_use or attempts == self.conf.maxBindRetries:
                    self.failure = error
                    if in_use:
                        self.failure = SyncObjException("BindError")
                        self.failure.__cause__ = error
                    self.host.fail(Unavailable(f"the node could not be started: {error}"))
                    self.bound.set()
                    return False
                _events.warning("address_in_use", reason=str(error))
            finally:
                self._tried.set()
            self._closing.wait(self.conf.bindRetryTime)
        return False

    def begin(self) -> None:
        """The object is as its constructor has left it: follow the others from here on."""
        with self._beginning:
            if self._begun:
                return
            self.state.begin()
            self._begun = True
        if self.conf.autoTick:
            self._thread = threading.Thread(
                target=self._keep_ticking, name=f"syncobj-{self.member.name}-tick", daemon=True
            )
            self._thread.start()

    def close(self) -> None:
        """End it, and the node. Who waits for something is told so."""
        if self not in _engines:  # this process was forked, and has neither the node nor the threads
            return
        self._closing.set()
        self.host.close()
        self.member.close()
        thread = self._thread
        if thread is not None and thread.is_alive() and thread is not threading.current_thread():
            thread.join(_END_SECONDS)
        if not self.bound.is_set():
            self.failure = SyncObjException("it was destroyed before it was bound")
            self.bound.set()
        if self.in_tick:
            self._call_late()
            return
        held = self._turn.acquire(timeout=_END_SECONDS)  # no two callbacks at a time
        try:
            self._call_late()
        finally:
            if held:
                self._turn.release()

    # Calls.

    def submit(self, command: bytes, callback: Callback | None, kind: Kind) -> None:
        """Have `command` applied everywhere. A call in the middle of another record is a part of that: everybody is at the same place.

        Raises:
            SyncObjException: it is too large, or would wait for itself.
        """
        waiting = None
        result: Any = getattr(callback, "__self__", None)
        if type(result) is AsyncResult:  # that of a decorator, which waits
            waiting = result.event = Waiting()
        done = self._done(callback, waiting)
        if self.state.applying and kind is Kind.CALL:
            done(self.state.call(own(command)))
            return
        if waiting is not None and self._ticking == threading.get_ident():
            raise SyncObjException(
                "a callback waits for a call that can only be applied when it has returned; give the call a callback"
            )
        own(command)  # what cannot be read here would stop all others too
        if waiting is not None:
            self.begin()
        self.host.most_queued = self.conf.commandsQueueSize or sys.maxsize
        self.host.patient = self.conf.commandsWaitLeader
        try:
            cluster = self.member.cluster()
            if not self.conf.commandsWaitLeader and cluster.leader is None:
                raise Unavailable("there is no leader, and commandsWaitLeader is not set")
            name = self.host.submit(marked(kind, with_number(command, cluster.term)), done)
        except InvalidRequest as error:
            raise SyncObjException(str(error)) from error
        except RaftkvError as error:
            done(error)
        else:
            if waiting is not None:
                waiting.withdraw = lambda timeout_s: self.host.withdraw(name, timeout_s)

    def call(self, command: bytes, kind: Kind, timeout_s: float) -> Any:
        """As `submit`, and wait for the result. Raises what the decorators do."""
        result = AsyncResult()
        self.submit(command, result.onResult, kind)
        result.event.wait(timeout_s)
        return result.result

    def _done(self, callback: Callback | None, waiting: Waiting | None) -> Callable[[object], None]:
        """Tells `callback` what a call came to, in a tick; who waits is told at once."""

        def done(outcome: object) -> None:
            if callback is None:
                if isinstance(outcome, Outcome) and outcome.error is not None:
                    _events.error("call_raised", reason=repr(outcome.error))
                return
            value = outcome.value if isinstance(outcome, Outcome) else None
            if waiting is not None:
                waiting.outcome = outcome
                callback(value, reason_of(outcome))
            else:
                self.later(callback, value, reason_of(outcome))

        return done

    def later(self, function: Callable[..., object], *arguments: object) -> None:
        """Call `function` in a tick: in this one, if this is one. What a callback brings about waits for the next: it may try again what is
        refused at once."""
        self.in_next_tick(function, *arguments)
        if self._ticking == threading.get_ident() and not self.state.applying and not self._calling:
            self._calling = True
            try:
                self._call_late()
            finally:
                self._calling = False

    def in_next_tick(self, function: Callable[..., object], *arguments: object) -> None:
        """Call `function` when this tick, or the next, is through with what has come."""
        self._late.append((function, arguments))

    def _call_late(self) -> None:
        for _ in range(len(self._late)):
            try:
                function, arguments = self._late.popleft()
            except IndexError:  # who ends the object has called the rest
                return
            try:
                function(*arguments)
            except (Exception, SystemExit) as error:  # it concerns nobody else
                if isinstance(error, SystemExit) and not self.conf.autoTick:
                    raise  # the thread that ticks is the program's own
                _events.exception("callback_failed", journal=JOURNAL, reason=repr(error))

    # Ticks.

    def tick(self, wait_s: float) -> None:
        """Apply what has come and call who waits for it; wait `wait_s` seconds if there is nothing. In a callback this does nothing."""
        thread = threading.get_ident()
        if self._ticking == thread:
            return
        self.begin()
        with self._turn:
            self._ticking = thread
            try:
                self._follow(wait_s)
                if self.compacts:
                    self.compacts = False
                    self.host.checkpoint()
                if self._closing.is_set():
                    self.later(_nothing)  # and all that waits
                else:
                    self._tell()
            finally:
                self._ticking, self._ticked_s = None, time.monotonic()

    @property
    def in_tick(self) -> bool:
        """Whether this thread is in the middle of a tick, as in a callback."""
        return self._ticking == threading.get_ident()

    @contextmanager
    def ticked(self) -> Iterator[None]:
        """While this lasts somebody ticks, also where that is for the program, which waits now."""
        if self.conf.autoTick:
            yield
            return
        over = threading.Event()

        def keep_ticking() -> None:
            while not over.is_set():
                self.tick(_PAUSE_SECONDS)

        thread = threading.Thread(target=keep_ticking, name=f"syncobj-{self.member.name}-tick", daemon=True)
        thread.start()
        try:
            yield
        finally:
            over.set()
            thread.join()

    def _watch_ticks(self) -> None:
        """Hand over while the program does not tick for as long as PySyncObj gives a leader. If nobody ticks, one has to lead all the same:
        so that happens ever more seldom, until the program has ticked in time for a while."""
        tries, again_s, late_s = 0, 0.0, time.monotonic()
        while not self._closing.wait(_WATCH_SECONDS):
            now_s, limit_s = time.monotonic(), self.conf.raftMaxTimeout
            if self._ticking is not None or now_s - self._ticked_s <= limit_s:
                if now_s - late_s > 2 * limit_s:
                    tries, again_s = 0, 0.0
                continue
            late_s = now_s
            if now_s >= again_s and self.role() == _ROLES["leader"]:
                tries += 1
                again_s = now_s + limit_s * 2 ** min(tries, _MOST_DOUBLINGS)
                with suppress(RaftkvError):  # that one cannot lead now
                    self.member.give_way(tries)

    def _follow(self, wait_s: float) -> None:
        if self._closing.is_set():  # nothing will come, and a program that ticks in a loop is not to spin
            time.sleep(min(max(wait_s, 0.0), _PAUSE_SECONDS))
            return
        if not self.bound.wait(wait_s):
            return
        if self.failure is not None:
            self._closing.wait(wait_s)
            return
        try:
            self.host.follow(wait_s)
        except (Refused, Uncertain):
            self._closing.wait(min(wait_s, _PAUSE_SECONDS))
            ended = self.member.ended
            if ended is not None:
                self.host.fail(ended)
        except Exception as error:
            self.host.fail(error)

    def _tell(self) -> None:
        if self._caught_up and not self.ready:
            self.ready = True
            self.later(self.conf.onReady or _nothing)
        if self.conf.onStateChanged is not None:
            before, self._role = self._role, self.role()
            if before != self._role:
                self.later(self.conf.onStateChanged, before, self._role)
        for callback in tuple(self.on_tick):
            self.later(callback)
        self.later(_nothing)  # and all that waits

    def _keep_ticking(self) -> None:
        while not self._closing.is_set():
            self.tick(self.conf.autoTickPeriod)

    @property
    def ticks_alone(self) -> bool:
        """Whether it has a thread that ticks."""
        return self._thread is not None and self._thread.is_alive()

    def role(self) -> int:
        """What the node is, as PySyncObj numbers it."""
        seen = self.member.cluster().node(self.member.name)
        return _ROLES.get(seen.role, 0) if seen is not None else 0

    @property
    def journal_length(self) -> int:
        """How many entries there are behind the last checkpoint; 0 where the node has nothing to show."""
        try:
            found = self.member.node.state.read((b"XLEN", JOURNAL.encode()))
        except RaftkvError:
            return 0
        return found if isinstance(found, int) else 0

    def in_background(self, work: Callable[..., None], *arguments: object, callback: Callback | None) -> None:
        """Do `work`, which waits for others, and tell `callback` in a tick whether it was done."""

        def run() -> None:
            reason: object = FAIL_REASON.SUCCESS
            try:
                work(*arguments)
            except NotLeader:
                reason = FAIL_REASON.NOT_LEADER
            except RaftkvError as error:
                _events.warning("change_refused", reason=str(error))
                reason = FAIL_REASON.REQUEST_DENIED
            if callback is not None:
                self.later(callback, None, reason)

        threading.Thread(target=run, name=f"syncobj-{self.member.name}-change", daemon=True).start()


def _nothing() -> None:
    """What is called where the program has named nothing."""


_engines: Final[WeakSet[Engine]] = WeakSet()


def _end_all() -> None:
    for engine in tuple(_engines):
        with suppress(RaftkvError):  # its disk hangs, which keeps no other
            engine.close()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_engines.clear)

# Programs seldom call `destroy` when they end. What is registered last is called first: so this comes before the nodes end by themselves,
# which an object would take for a failure.
getattr(threading, "_register_atexit", atexit.register)(_end_all)
