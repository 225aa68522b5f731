"""Transfers a snapshot from a leader to a follower, in chunks that the follower requests.

- The receiver keeps a few requests in flight, so it is never sent more than it can write.
- The sender limits its byte rate, so that a transfer does not starve other work.
- While the receiver writes or verifies, it sends keepalives, so that a slow disk is not mistaken for a dead peer.
- An interrupted transfer resumes: the staging directory keeps what has arrived, and a new offer of the same snapshot
  continues from there.
- One checkpoint serves all peers that need it at the same time. The log after it is retained meanwhile (`floor`).
- Checkpoints of a diverged state are neither sent nor kept (`distrust`).

A failed transfer can be retried. A disk error is different: it is raised, and the node stops.

Files are accessed through `StateDirectory` on background threads, and messages are sent through `send`.
"""

from collections import Counter, deque
from collections.abc import Callable
from typing import TypeVar

from raftkv.codec.peer_messages import SnapshotChunk, SnapshotChunkRequest, SnapshotDone, SnapshotOffer
from raftkv.errors import Corrupt, DiskFull, ProtocolError, Unavailable, Unreadable
from raftkv.raft.messages import InstallSnapshot
from raftkv.raft.types import Index, NodeId
from raftkv.storage.state.directory import StateCheckpoint, StateDirectory
from raftkv.storage.state.snapshot_staging import Staging
from raftkv.support.events import event_logger

CHUNK_BYTES = 256 << 10
"""The size of a chunk. The last chunk of a file may be shorter."""

CHUNKS_IN_FLIGHT = 8
"""The number of chunk requests that a receiver keeps in flight."""

ASK_AGAIN_MS = 1_000
"""A receiver that gets nothing for this long sends a probe: a request for 1 byte of the oldest missing chunk. Replies
keep their order, so if that byte arrives first, the chunks were lost and are requested again. On a link that is merely
slow, no chunk is sent twice."""

GIVE_UP_MS = 15_000
"""A transfer without progress for this long has failed. The leader starts another if it is still needed."""

MAX_FAILURES = 5
BACKOFF_MS = 5_000
"""After `MAX_FAILURES` consecutive failures, such as on a full disk, a peer gets an offer only at this interval. Each
attempt rereads everything that was staged, and is logged on both nodes."""

KEEP_MS = 60_000
"""How long the checkpoint of an interrupted transfer is kept, so that the transfer can resume."""

_SHRINK_SHARE = 16
"""After a failed transfer, the checkpoint is replaced if the state has shrunk by this fraction, or by a quarter of
the spare space: a peer that has dropped its state relies on the current size."""

_Result = TypeVar("_Result")
Background = Callable[[Callable[[], _Result], Callable[[_Result | BaseException], None]], None]


class _Outgoing:
    """The sender's state for the transfer to one peer."""

    def __init__(self, message: InstallSnapshot) -> None:
        self.message = message
        self.checkpoint: StateCheckpoint | None = None
        self.requests: deque[SnapshotChunkRequest] = deque()
        self.quiet_ms = 0


class SnapshotSender:
    """Sends checkpoints to the peers that need a snapshot.

    Args:
        state: creates the checkpoints.
        background: runs blocking work.
        send: sends a peer message.
        finished: called with the peer and the success of a transfer when it ends.
        bytes_per_second: the rate limit for all transfers together.
    """

    def __init__(
        self,
        state: StateDirectory,
        background: Background,  # type: ignore[type-arg]
        send: Callable[[NodeId, object], bool],
        finished: Callable[[NodeId, bool], None],
        bytes_per_second: int,
    ) -> None:
        self._state = state
        self._background = background
        self._send = send
        self._finished = finished
        self._bytes_per_second = bytes_per_second
        self._budget = bytes_per_second // 10
        self.transfers: dict[NodeId, _Outgoing] = {}
        self._failures: Counter[NodeId] = Counter()
        """The number of consecutive failed transfers to each peer."""
        self._backoff_ms: dict[NodeId, int] = {}
        """The time that remains until each failing peer gets another offer."""
        self._checkpoint: StateCheckpoint | None = None
        self._store_bytes = 0
        """The size of the live state when the checkpoint was created."""
        self._creating = False
        self._distrusted = False  # the checkpoint being created must not be sent
        self._mismatched = False
        """Whether a peer found a checksum mismatch. The checkpoint may be corrupt, so it is not offered again."""
        self._keep_ms = 0
        self._events = event_logger()

    @property
    def floor(self) -> Index | None:
        """The index after which the log must be retained for running transfers, or None if there are none."""
        if not self.transfers:
            return None
        sent = [transfer.checkpoint or self._checkpoint for transfer in self.transfers.values()]
        return min([0 if checkpoint is None else checkpoint.meta.index for checkpoint in sent])

    def start(self, message: InstallSnapshot) -> None:
        """Start sending a snapshot at or after `message.snapshot.index`, unless a transfer to that peer is running."""
        if message.to in self.transfers:
            return
        if message.to in self._backoff_ms:
            self._finished(message.to, False)
            return
        transfer = _Outgoing(message)
        self.transfers[message.to] = transfer
        if (
            self._checkpoint is not None
            and not self._mismatched
            and not (self._failures[message.to] and self._has_shrunk())
            and self._checkpoint.meta.index >= message.snapshot.index
        ):
            self._offer(transfer, self._checkpoint)
        elif not self._creating:
            self._create()

    def chunk_requested(self, peer: NodeId, request: SnapshotChunkRequest) -> None:
        """Handle a chunk request from `peer`. A request for 0 bytes is a keepalive."""
        transfer = self.transfers.get(peer)
        if transfer is None or transfer.checkpoint is None or transfer.checkpoint.name != request.id:
            self._send(peer, SnapshotDone(request.id, False, "the snapshot is no longer offered"))
            return
        if request.size and len(transfer.requests) < 2 * CHUNKS_IN_FLIGHT:
            transfer.requests.append(request)
        transfer.quiet_ms = 0
        self._serve(peer, transfer)

    def done(self, peer: NodeId, done: SnapshotDone) -> None:
        """Handle the report that `peer` has received everything or has given up."""
        transfer = self.transfers.get(peer)
        if transfer is not None and transfer.checkpoint is not None and transfer.checkpoint.name == done.id:
            self._events.info(
                "snapshot_sent", to=peer, ok=done.ok, reason=done.reason, index=transfer.checkpoint.meta.index
            )
            # A busy or full peer would fail with a new checkpoint too, unless that is smaller (`_has_shrunk`).
            self._mismatched |= done.differs and transfer.checkpoint is self._checkpoint
            self._failures[peer] = 0 if done.ok else self._failures[peer] + 1
            if self._failures[peer] >= MAX_FAILURES:
                self._backoff_ms[peer] = BACKOFF_MS
            self._end(peer, done.ok)

    def peer_lost(self, peer: NodeId) -> None:
        """End the transfer to `peer`, whose connection has changed."""
        self._end(peer, False)
        self._failures.pop(peer, None)
        self._backoff_ms.pop(peer, None)

    def stop_all(self) -> None:
        """End all transfers, for example because this node no longer leads."""
        for peer in sorted(self.transfers):
            self._end(peer, False)

    def distrust(self) -> None:
        """End all transfers and delete all checkpoints of a diverged state, including one that is being created.

        A later transfer gets a checkpoint of the state that is live then.
        """
        self.stop_all()
        self._distrusted = self._creating
        self._discard()

    def tick(self, elapsed_ms: int) -> None:
        """Refill the rate budget, and expire stalled transfers, backoffs and unused checkpoints."""
        self._backoff_ms = {
            peer: left_ms - elapsed_ms for peer, left_ms in self._backoff_ms.items() if left_ms > elapsed_ms
        }
        if self._keep_ms > 0 and not self.transfers:
            self._keep_ms -= elapsed_ms
            self._release()
        self._budget = min(self._budget + self._bytes_per_second * elapsed_ms // 1000, self._bytes_per_second // 10)
        for peer, transfer in sorted(self.transfers.items()):
            if transfer.checkpoint is not None:  # the time to create a checkpoint does not count
                transfer.quiet_ms += elapsed_ms
            if transfer.quiet_ms > GIVE_UP_MS:
                self._events.warning("snapshot_abandoned", to=peer)
                self._end(peer, False)
            else:
                self._serve(peer, transfer)

    def _has_shrunk(self) -> bool:
        """Return whether a new checkpoint would be smaller, and might fit a peer that had no space for this one."""
        margin = min(self._store_bytes // _SHRINK_SHARE, self._state.spare_bytes // 4)
        return self._state.store.size_bytes() < self._store_bytes - margin

    def _create(self) -> None:
        self._store_bytes = self._state.store.size_bytes()
        self._creating = True
        self._background(self._state.checkpoint, self._created)

    def _created(self, result: StateCheckpoint | BaseException) -> None:
        self._creating = False
        distrusted, self._distrusted = self._distrusted, False
        if isinstance(result, DiskFull):
            self._events.warning("checkpoint_failed", reason=str(result))
            self.stop_all()
            return
        if isinstance(result, BaseException):
            raise result
        if distrusted:
            self._background(result.discard, raise_error)
            if self.transfers:
                self._create()
            return
        old, self._checkpoint = self._checkpoint, result
        self._mismatched = False
        self._discard_replaced(old)
        for _, transfer in sorted(self.transfers.items()):
            if transfer.checkpoint is None:
                self._offer(transfer, result)
        self._release()

    def _offer(self, transfer: _Outgoing, checkpoint: StateCheckpoint) -> None:
        transfer.checkpoint = checkpoint
        asked = transfer.message
        message = InstallSnapshot(asked.sender, asked.to, asked.term, asked.incarnation, checkpoint.meta)
        if self._send(asked.to, SnapshotOffer(checkpoint.name, message, tuple(checkpoint.files))):
            self._events.info(
                "snapshot_offered",
                to=asked.to,
                index=checkpoint.meta.index,
                bytes=sum(f.size for f in checkpoint.files),
            )
        else:  # end it, so that the peer's request after reconnecting starts a new transfer
            self._end(asked.to, False)

    def _serve(self, peer: NodeId, transfer: _Outgoing) -> None:
        checkpoint = transfer.checkpoint
        while checkpoint is not None and transfer.requests and self._budget > 0:
            request = transfer.requests.popleft()
            if not 0 <= request.file < len(checkpoint.files) or not 0 < request.size <= CHUNK_BYTES:
                continue
            if not 0 <= request.offset <= checkpoint.files[request.file].size - request.size:
                continue
            self._budget -= request.size
            self._background(_chunk_reader(checkpoint, request), self._chunk_sender(peer, checkpoint, request))

    def _chunk_sender(
        self, peer: NodeId, checkpoint: StateCheckpoint, request: SnapshotChunkRequest
    ) -> Callable[[bytes | BaseException], None]:
        def send(data: bytes | BaseException) -> None:
            transfer = self.transfers.get(peer)
            if transfer is None or transfer.checkpoint is not checkpoint:
                return
            if isinstance(data, Unreadable):  # if the live state shares that block, the next checkpoint finds out
                self.done(peer, SnapshotDone(checkpoint.name, False, str(data), differs=True))
                return
            if isinstance(data, BaseException):
                raise data
            self._send(peer, SnapshotChunk(checkpoint.name, request.file, request.offset, data))

        return send

    def _end(self, peer: NodeId, ok: bool) -> None:
        transfer = self.transfers.pop(peer, None)
        if transfer is not None:
            self._discard_replaced(transfer.checkpoint)
            self._keep_ms = 0 if ok or self._mismatched else KEEP_MS
            self._finished(peer, ok)
            self._release()

    def _release(self) -> None:
        if not self.transfers and not self._creating and self._keep_ms <= 0:
            self._discard()

    def _discard_replaced(self, old: StateCheckpoint | None) -> None:
        """Delete a superseded checkpoint, unless it is still being sent."""
        if (
            old is not None
            and old is not self._checkpoint
            and not any(one.checkpoint is old for one in self.transfers.values())
        ):
            self._background(old.discard, raise_error)

    def _discard(self) -> None:
        old, self._checkpoint = self._checkpoint, None
        if old is not None:
            self._background(old.discard, raise_error)


def _chunk_reader(checkpoint: StateCheckpoint, request: SnapshotChunkRequest) -> Callable[[], bytes]:
    return lambda: checkpoint.read(request.file, request.offset, request.size)


def raise_error(result: object) -> None:
    """Raise `result` if it is an exception. Serves as the `done` callback of work that has no result."""
    if isinstance(result, BaseException):
        raise result


class _Incoming:
    """The receiver's state for its one transfer."""

    def __init__(self, sender: NodeId, offer: SnapshotOffer) -> None:
        self.sender = sender
        self.offer = offer
        self.staging: Staging | None = None
        self.missing: deque[tuple[int, int, int]] = deque()  # ranges (file, offset, size) of any length
        self.asked: dict[tuple[int, int], int] = {}
        self.probing = False
        self.writing = 0
        self.finishing = False
        self.moved = False
        """Set, from any thread, when local staging or verification makes progress."""
        self.quiet_ms = 0

    @property
    def busy_locally(self) -> bool:
        """Whether the transfer is waiting for local work rather than for the sender."""
        return self.staging is None or self.writing > 0 or self.finishing

    def note_progress(self) -> None:
        """Record local progress."""
        self.moved = True


class SnapshotReceiver:
    """Receives one snapshot at a time. A newer offer replaces an older one.

    Args:
        state: creates the staging directory.
        background: runs blocking work.
        send: sends a peer message.
        received: called once the snapshot is complete, verified and durable. The callee then owns the staging
            directory.
        no_space: called with the error text when a transfer fails for lack of space.
    """

    def __init__(
        self,
        state: StateDirectory,
        background: Background,  # type: ignore[type-arg]
        send: Callable[[NodeId, object], bool],
        received: Callable[[InstallSnapshot, Staging], None],
        no_space: Callable[[str], None],
    ) -> None:
        self._state = state
        self._background = background
        self._send = send
        self._received = received
        self._no_space = no_space
        self._incoming: _Incoming | None = None
        self._events = event_logger()

    def offered(self, sender: NodeId, offer: SnapshotOffer) -> None:
        """Handle a snapshot offer."""
        current = self._incoming
        if current is not None and (current.offer.id == offer.id and current.sender == sender):
            if current.offer.files == offer.files:
                current.offer = offer  # a re-elected leader has a new term, and the core rejects the old one
            return
        if current is not None and (current.finishing or current.writing):
            # Refuse explicitly, because a leader that gets no reply waits long before it offers again.
            self._send(sender, SnapshotDone(offer.id, False, "another snapshot is being received"))
            return
        if any(file.size < 0 for file in offer.files):
            return
        incoming = _Incoming(sender, offer)
        self._incoming = incoming
        meta = offer.message.snapshot

        def staged(staging: Staging | BaseException) -> None:
            if isinstance(staging, BaseException):
                self._failed(incoming, staging)
            elif self._incoming is incoming:
                incoming.staging = staging
                incoming.quiet_ms = 0
                incoming.missing = deque(staging.missing())
                self._events.info(
                    "snapshot_receiving",
                    sender=sender,
                    index=meta.index,
                    bytes=sum(size for _, _, size in incoming.missing),
                )
                self._advance(incoming)

        self._background(lambda: self._state.stage(offer.id, meta, offer.files, incoming.note_progress), staged)

    def chunk(self, sender: NodeId, chunk: SnapshotChunk) -> None:
        """A chunk, or the reply to a probe, has arrived. Anything that was not requested is ignored."""
        incoming = self._incoming
        if incoming is None or incoming.staging is None or incoming.sender != sender or incoming.offer.id != chunk.id:
            return
        place = (chunk.file, chunk.offset)
        if incoming.asked.get(place) != len(chunk.data):
            if incoming.probing and place in incoming.asked and len(chunk.data) == 1:
                incoming.probing = False
                for (file, offset), size in incoming.asked.items():
                    self._send(sender, SnapshotChunkRequest(chunk.id, file, offset, size))
            return
        del incoming.asked[place]
        incoming.quiet_ms = 0
        incoming.writing += 1
        staging = incoming.staging

        def written(result: object) -> None:
            incoming.writing -= 1
            incoming.note_progress()
            if isinstance(result, BaseException):
                self._failed(incoming, result)
            elif self._incoming is incoming:
                self._advance(incoming)

        self._background(lambda: staging.write(chunk.file, chunk.offset, chunk.data), written)

    def stopped(self, sender: NodeId, done: SnapshotDone) -> None:
        """Abandon the transfer, because the sender has withdrawn its offer."""
        incoming = self._incoming
        if (
            incoming is not None
            and incoming.sender == sender
            and incoming.offer.id == done.id
            and not incoming.finishing
        ):
            self._incoming = None

    def tick(self, elapsed_ms: int) -> None:
        """Send a keepalive or a probe if that is due, and abandon a transfer whose sender is silent."""
        incoming = self._incoming
        if incoming is None:
            return
        before = incoming.quiet_ms
        incoming.quiet_ms += elapsed_ms
        if incoming.quiet_ms > GIVE_UP_MS and not incoming.busy_locally:
            self._events.warning("snapshot_abandoned", sender=incoming.sender)
            self._incoming = None
        elif incoming.quiet_ms // ASK_AGAIN_MS > before // ASK_AGAIN_MS:
            if incoming.moved:
                incoming.moved = False
                self._send(incoming.sender, SnapshotChunkRequest(incoming.offer.id, 0, 0, 0))
            if incoming.asked:
                incoming.probing = True
                file, offset = next(iter(incoming.asked))
                self._send(incoming.sender, SnapshotChunkRequest(incoming.offer.id, file, offset, 1))

    def _advance(self, incoming: _Incoming) -> None:
        while incoming.missing and len(incoming.asked) < CHUNKS_IN_FLIGHT:
            file, offset, left = incoming.missing.popleft()
            size = min(left, CHUNK_BYTES)
            if left > size:
                incoming.missing.appendleft((file, offset + size, left - size))
            incoming.asked[file, offset] = size
            self._send(incoming.sender, SnapshotChunkRequest(incoming.offer.id, file, offset, size))
        if not incoming.missing and not incoming.asked and not incoming.writing and not incoming.finishing:
            self._finish(incoming)

    def _finish(self, incoming: _Incoming) -> None:
        staging = incoming.staging
        if staging is None:
            return
        incoming.finishing = True

        def finished(result: object) -> None:
            if isinstance(result, BaseException):
                self._failed(incoming, result)
                return
            self._incoming = None
            self._send(incoming.sender, SnapshotDone(incoming.offer.id, True, ""))
            self._received(incoming.offer.message, staging)

        self._background(staging.finish, finished)

    def _failed(self, incoming: _Incoming, error: BaseException) -> None:
        if not isinstance(error, Corrupt | DiskFull | ProtocolError | Unavailable):
            raise error
        if self._incoming is not incoming:
            return  # already ended; the sender may have restarted the same snapshot since
        self._incoming = None
        self._events.warning("snapshot_failed", sender=incoming.sender, reason=str(error))
        if isinstance(error, DiskFull):
            self._no_space(str(error))
        self._send(
            incoming.sender, SnapshotDone(incoming.offer.id, False, str(error)[:200], isinstance(error, Corrupt))
        )
