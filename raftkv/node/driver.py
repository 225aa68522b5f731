"""What a node does in the turns of its loop, around its replica and its router: time passes, other nodes' frames arrive, work is done.

What always holds: the core gets as many ticks as time has passed, also after a pause, so that a leader that slept knows it before it
answers; a frame goes to the one part that it is for; what the replica and the router have ready leaves at the end of a turn.

What is not here: when a turn comes, what a clock shows, and connections. The server and the simulator each bring their own, and both run
this. An error goes up to whoever runs the turn: it stops the node.
"""

from __future__ import annotations

from collections.abc import Callable

from raftkv.codec.peer_messages import (
    Announce,
    AnnounceResponse,
    EntriesRequest,
    EntriesResponse,
    ForwardWrites,
    Health,
    MatchIndexRequest,
    MatchIndexResponse,
    PeerMessage,
    Publish,
    ReadIndexRequest,
    ReadIndexResponse,
    ReadsRefused,
    TransferRequest,
    WritesRefused,
)
from raftkv.kv.log_clock import LogClock
from raftkv.membership.autopilot import Autopilot
from raftkv.membership.join import JoinProtocol
from raftkv.raft import Role
from raftkv.raft.messages import MessageBase
from raftkv.raft.types import Index, NodeId
from raftkv.recovery.log_repair import ReadableLog, answer
from raftkv.replica.clock_drift import DriftLog
from raftkv.replica.interfaces import Runtime
from raftkv.replica.match_index import MatchIndexExchange
from raftkv.replica.replica import Replica
from raftkv.router.router import Router

NEWS_MS = 2
"""How long a leader waits for an append to tell the others what is committed, unless somebody there waits for it. What is committed while
it waits may take twice as long: there is one timer for all."""

_FOR_ROUTER = (ForwardWrites, WritesRefused, ReadIndexRequest, ReadIndexResponse, ReadsRefused, Publish)


class Turns:
    """One node's turns.

    Args:
        replica: the replica.
        router: its router.
        clock: the clock of the log, which is told what this machine's shows.
        log: the durable log, from which other nodes are given entries that are rotten in theirs.
        shell: the surroundings.
        wall_ms: this machine's clock.
        admission: who is a member.
        transfer: does what an operator asks for at another node: to hand over the leadership, to a node or to whichever is best.
        tick_ms: how long a tick takes.
        heartbeat_ticks: the period of what is done now and then.
        ticks: how much of that period has passed.
        autopilot: what the node does by itself while it leads, if anything.
    """

    def __init__(
        self,
        replica: Replica,
        router: Router,
        clock: LogClock,
        log: ReadableLog,
        runtime: Runtime,
        wall_ms: Callable[[], int],
        admission: JoinProtocol,
        transfer: Callable[[NodeId | None], None],
        *,
        tick_ms: int,
        heartbeat_ticks: int,
        ticks: int = 0,
        autopilot: Autopilot | None = None,
    ) -> None:
        self._replica = replica
        self._router = router
        self._clock = clock
        self._drift_log = DriftLog(clock, replica.events)
        self._view = replica.raft.membership.view
        clock.keep(self._view.configuration.voters)
        self._log = log
        self._runtime = runtime
        self._wall_ms = wall_ms
        self._admission = admission
        self._transfer = transfer
        self._tick_ms = tick_ms
        self._heartbeat_ticks = heartbeat_ticks
        self._autopilot = autopilot
        self.ticks = ticks
        """Ticks since the last heartbeat."""
        self._copy_news = MatchIndexExchange(replica.raft, replica.match_indexes, runtime.send, heartbeat_ticks)
        self._ticked_ms = 0
        self._observed_ms = 0
        self._news: Index = 0
        """What was committed when the timer was set that tells the others; 0 while it is not set."""

    def begin(self, now_ms: int) -> None:
        """Time passes from now on. What others say may only come later."""
        self._ticked_ms = now_ms
        self._clock.observe_own(self._wall_ms(), now_ms)

    def due_ms(self, *, idle: bool) -> int:
        """When there is something to do if nothing happens: at the next tick, or when it is `idle` at the next heartbeat."""
        return self._ticked_ms + (self._heartbeat_ticks - self.ticks if idle else 1) * self._tick_ms

    def pass_time(self, now_ms: int) -> None:
        """Give the core the ticks that are due. After a long pause two election timeouts tell it all there is to know."""
        due = (now_ms - self._ticked_ms) // self._tick_ms
        if due < 1:
            return
        self._ticked_ms += due * self._tick_ms
        self.ticks += due
        self._replica.tick(min(due, 2 * self._replica.raft.config.election_ticks))
        if self.ticks >= self._heartbeat_ticks:
            self.ticks = 0
            self._clock.observe_own(self._wall_ms(), now_ms)
            self._drift_log.check()
            self._router.tick(now_ms)
            self._admission.tick(now_ms)
            if self._autopilot is not None:
                self._autopilot.tick(now_ms)
            self._runtime.wake()

    def work(self, now_ms: int) -> None:
        """Do what there is to do, all of it at once for whatever came in this iteration of the loop; but if `replica.apply_deferred` is true
        then, `finish` does the rest."""
        if now_ms != self._observed_ms and self._replica.raft.role is Role.LEADER:
            self._observed_ms = now_ms  # a batch must not be stamped between a step and the heartbeat that notices it
            self._clock.observe_own(self._wall_ms(), now_ms)
        self.pass_time(now_ms)
        self._replica.process_ready(now_ms)
        if not self._replica.apply_deferred:
            self._serve(now_ms)

    def finish(self, now_ms: int) -> None:
        """The log has begun with what the turn had for it, which may have taken a while: apply what waited for that, and do the rest."""
        self.pass_time(now_ms)
        self._replica.resume_apply(now_ms)
        self._serve(now_ms)

    def _serve(self, now_ms: int) -> None:
        """Do what follows from what has been applied and heard: for clients, for other nodes that wait for this one, for the members."""
        replica, raft = self._replica, self._replica.raft
        view = raft.membership.view
        if view is not self._view:
            self._view = view
            self._clock.keep(view.configuration.voters)
        self._router.flush(now_ms)
        if replica.has_work:  # the router has proposed something, or asked for a read point
            if replica.process_ready(now_ms):
                self._router.flush(now_ms)
            if replica.has_work or replica.apply_deferred:
                self._runtime.wake()
        if raft.membership.view is not self._admission.view:
            self._admission.look()
        if self._clock.has_news:
            self._clock.has_news = False
            replica.exchange_health()
        awaited = self._router.awaited_match_index
        if awaited or self._copy_news.wanted:
            self._copy_news.exchange(awaited)
        if not self._news and raft.role is Role.LEADER:
            self._look_for_news()

    def _look_for_news(self) -> None:
        """If there is something committed that the others are yet to hear of, see that they do."""
        committed = self._replica.raft.committed
        self._news = committed if self._replica.raft.has_news(committed) else 0
        if self._news:
            self._runtime.after(NEWS_MS, self._tell_news)

    def _tell_news(self) -> None:
        """Tell the others what was committed when the timer was set, if no append has. What has been since has its own time."""
        if self._replica.raft.has_news(self._news):
            self._news = 0
            self._replica.raft.tell_commit()
            self._runtime.wake()
        else:
            self._look_for_news()

    def take(self, sender: NodeId, value: PeerMessage, now_ms: int) -> None:
        """Another node sent `value`. The core is to know what time it is when it hears that."""
        self.pass_time(now_ms)
        if isinstance(value, MessageBase):
            self._replica.receive(sender, value)  # which asks for a turn if it has something to do
            if not (self._copy_news.wanted or self._router.awaited_match_index):
                return
        elif isinstance(value, _FOR_ROUTER):
            self._router.received(sender, value, now_ms)
        elif isinstance(value, EntriesRequest):
            self._answer(sender, value)
        elif isinstance(value, TransferRequest):
            self._transfer(value.to or None)
        elif isinstance(value, MatchIndexRequest | MatchIndexResponse):
            self._copy_news.received(sender, value)
        elif isinstance(value, Announce):
            self._admission.announced(sender, value)
        elif isinstance(value, AnnounceResponse):
            self._admission.answered(sender, value)
        else:
            if isinstance(value, Health):
                self._admission.hears(sender, value)
            self._replica.receive(sender, value)
        self._runtime.wake()

    def _answer(self, sender: NodeId, want: EntriesRequest) -> None:
        """A node whose log is rotten asks for entries."""
        raft, leads = self._replica.raft, self._replica.is_authoritative
        term, follows = raft.term, not leads and raft.leader is not None and raft.fenced is None
        can_serve_state = (
            self._replica.ready_to_serve
            and raft.node in raft.view.voting
            and raft.view.knows(raft.node, raft.incarnation)
        )
        applied = raft.snapshot_meta(raft.applied_index) if can_serve_state else None

        def answered(result: EntriesResponse | BaseException) -> None:
            if isinstance(result, BaseException):
                raise result
            self._runtime.send(sender, result)

        self._runtime.background(
            lambda: answer(self._log, want, leads=leads, term=term, follows=follows, applied=applied), answered
        )
