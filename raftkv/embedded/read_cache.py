"""The answers that a process has read from a shared node in another process, kept for as long as they are current.

The host advances a counter in shared memory before it acknowledges any write. While the counter stands still, every
answer is the one that the node would give now. So the cache is exactly as consistent as a local read: a process reads
its own writes, and those of the node's other processes.

Once the counter has moved, the next read of a key also asks for the key's revision. If that is unchanged, all answers
about the key are valid again, and otherwise they are discarded. A hash for which that keeps being expensive gets a
change feed, and then only its changed fields are discarded.

The callers send the reads. No caller waits for another: while one updates the cache, the others' answers are not kept.
"""

import threading
from collections.abc import Callable
from contextlib import suppress
from time import monotonic
from typing import Any, Final

from raftkv.client.command import AnyCommand, Command, Kind
from raftkv.client.replies import as_is
from raftkv.codec.resp import encode_reply
from raftkv.errors import RaftkvError
from raftkv.server.clients.local_reads import NOT_LOCAL, Answer, Args, Encoded
from raftkv.storage.change_counter import ChangeCounter

CACHED: Final = frozenset(b"GET HEXISTS HGET HGETALL HKEYS HLEN LINDEX LLEN LRANGE SCARD SISMEMBER SMEMBERS".split())
"""The reads of the replicated objects whose answer depends only on the value at their first argument."""
MAX_BYTES: Final = 64 << 20
"""The cache starts again once it has taken in this much."""
RECHECK_S: Final = 0.5
"""How long answers are reused without contact. A host that was killed no longer advances the counter."""

_MAX_ANSWER_BYTES: Final = 1 << 20
_OVERHEAD_BYTES: Final = 200
_MISSES_PER_PAGE: Final = 8
"""After this many reads of short fields of an unchanged hash, a page of its fields is read ahead."""
_FIRST_PAGE_FIELDS: Final = 128
_PAGE_FIELDS: Final = 512
_SHORT_BYTES: Final = 2 << 10
_LOSSES_FOR_FEED: Final = 200
"""A hash gets a feed once this many answers about it have been discarded within `_LOSS_WINDOW_S`."""
_LOSS_WINDOW_S: Final = 2.0
_FIELD_READS: Final = (b"HGET", b"HEXISTS")
_HASH_READS: Final = (b"HGETALL", b"HKEYS", b"HLEN")


class _Feed:
    """What discarding the answers about one key has cost lately, and the position in its feed if it has one."""

    __slots__ = ("cursor", "losses", "since_s")

    def __init__(self) -> None:
        self.cursor: int | None = None
        """Not later than any kept answer that may have changed since. The cluster ends the feed after an hour."""
        self.losses = 0
        self.since_s = monotonic()


class _Answers:
    """The answers about one key at `revision`. They were confirmed when the counter was at `count`."""

    __slots__ = ("ahead_bytes", "by_request", "count", "cursor", "feed", "follows", "misses", "revision", "until_s")

    def __init__(self, revision: int, feed: _Feed) -> None:
        self.revision = revision
        self.feed = feed
        self.follows = feed.cursor is not None
        """Whether the feed began before these answers, and so has every change of them. It replaces `revision`."""
        self.by_request: dict[Args, Answer] = {}
        self.count = 0
        self.until_s = 0.0
        self.misses = self.ahead_bytes = 0
        self.cursor: bytes | None = b"0"
        """Where reading ahead continues; None after the last page."""


class ReadCache:
    """The answers from one host. `send` runs a command at the node."""

    def __init__(self, counter: ChangeCounter, send: Callable[[AnyCommand], Any]) -> None:
        self.updating = threading.Lock()
        self._send = send
        self.counter = counter.numbers
        self.keys: dict[Args, _Answers] = {}
        self._size_bytes = 0

    def get(self, args: Args) -> Answer:
        """Return the current answer to a read, or `NOT_LOCAL` if the node must be asked."""
        known = self.keys.get(args[1:2])
        if known is None or known.count != self.counter[0] or monotonic() > known.until_s:
            return NOT_LOCAL
        return known.by_request.get(args, NOT_LOCAL)

    def keep(self, known: _Answers, args: Args, answer: Any) -> int:
        """Add an answer unless it is long, and return its size."""
        if answer is None or type(answer) is int:
            size_bytes = 0
        elif type(answer) is bytes:
            size_bytes = len(answer)
        else:  # every caller needs its own copy
            answer = Encoded(encode_reply(answer, 3))
            size_bytes = len(answer.data)
        if size_bytes <= _MAX_ANSWER_BYTES and (not known.follows or args[0] in _FIELD_READS or args[0] in _HASH_READS):
            known.by_request[args] = answer
            self._count_bytes(size_bytes + sum(map(len, args)))
        return size_bytes

    def _count_bytes(self, size_bytes: int) -> None:
        self._size_bytes += size_bytes + _OVERHEAD_BYTES
        if self._size_bytes > MAX_BYTES:
            self.keys, self._size_bytes = {}, 0

    def replace(self, key: bytes, old: _Answers | None, revision: int) -> _Answers:
        """Start again with no answers about `key`. Ask for a feed if that happens too often."""
        feed = _Feed() if old is None else old.feed
        if old is not None and feed.cursor is None:
            if monotonic() > feed.since_s + _LOSS_WINDOW_S:
                feed.losses, feed.since_s = 0, monotonic()
            before = feed.losses
            feed.losses += max(sum(args[0] in _FIELD_READS for args in old.by_request) - 1, 0)
            if before < _LOSSES_FOR_FEED <= feed.losses:
                with suppress(RuntimeError):  # no thread can be started
                    threading.Thread(target=self._track, args=(key, feed), name="raftkv-track", daemon=True).start()
        known = self.keys[key,] = _Answers(revision, feed)
        self._count_bytes(len(key))
        return known

    def _track(self, key: bytes, feed: _Feed) -> None:
        """Start the feed. That is a write, for which no local read may wait."""
        with suppress(RaftkvError):  # the cache works without
            feed.cursor = self._send(Command((b"RAFTKV.HTRACK", key), Kind.WRITE, as_is))


class Fetch:
    """A read that the cache could not answer. The caller sends `commands`, and passes their outcomes to `finish`."""

    def __init__(self, cache: ReadCache, args: Args) -> None:
        self._cache, self._args = cache, args
        self._count, self._began_s = cache.counter[0], monotonic()
        known = self._known = cache.keys.get(args[1:2])
        self._confirms = known is None or known.count != self._count or self._began_s > known.until_s
        self._feed_cursor = known.feed.cursor if known is not None and known.follows else None
        requests = [args]
        if self._confirms and self._feed_cursor is not None:
            requests.append((b"RAFTKV.HWATCH", args[1], b"%d" % self._feed_cursor, b"NAMES"))
        elif known is None or self._confirms:
            requests.append((b"RAFTKV.REVISIONS", args[1]))
        elif args[0] == b"HGET" and known.misses >= _MISSES_PER_PAGE and known.cursor is not None:
            count = _PAGE_FIELDS if known.ahead_bytes else _FIRST_PAGE_FIELDS
            requests.append((b"HSCAN", args[1], known.cursor, b"COUNT", b"%d" % count))
        self.commands: list[AnyCommand] = [Command(request, Kind.READ, as_is) for request in requests]

    def finish(self, outcomes: list[Any]) -> Any:
        """Update the cache, and return the answer to the read."""
        cache = self._cache
        if cache.updating.acquire(blocking=False):
            try:
                if cache.keys.get(self._args[1:2]) is self._known:
                    self._update(outcomes)
            finally:
                cache.updating.release()
        return outcomes[0]

    def _update(self, outcomes: list[Any]) -> None:
        cache, known = self._cache, self._known
        if self._count <= 0 or (known is not None and known.follows and known.feed.cursor != self._feed_cursor):
            return  # in the second case, another caller may have passed a change that these outcomes lack
        if any(isinstance(each, RaftkvError) for each in outcomes):
            cache.keys.pop(self._args[1:2], None)
            return
        if known is None or self._confirms:
            if (known := self._confirm(outcomes[1])) is None:
                return
        elif len(outcomes) > 1:
            self._keep_page(known, *outcomes[1])
        # If the state has changed meanwhile, the counter has too, and the answer is not used before it is confirmed.
        is_new = self._args not in known.by_request
        if cache.keep(known, self._args, outcomes[0]) > _SHORT_BYTES:
            known.cursor = None
        known.misses += is_new

    def _confirm(self, reply: list[Any]) -> _Answers | None:
        """Discard what has changed. Return where to keep the new answer, or None if it may be outdated already."""
        cache, known, key = self._cache, self._known, self._args[1]
        unchanged = False
        if known is not None and known.follows:
            known.feed.cursor, fields, more = reply
            _discard(known, key, fields)
            if more:
                return None
            unchanged = not fields
        elif known is None or known.revision != reply[0]:
            known = cache.replace(key, known, reply[0])
        else:
            unchanged = True
        known.count, known.until_s = self._count, self._began_s + RECHECK_S
        return known if unchanged or self._count == cache.counter[0] else None

    def _keep_page(self, known: _Answers, cursor: bytes, found: list[bytes]) -> None:
        known.ahead_bytes += sum(map(len, found)) + len(found) // 2 * _OVERHEAD_BYTES
        is_full = 4 * known.ahead_bytes > 3 * MAX_BYTES  # more would only make the cache start again
        known.cursor, known.misses = None if cursor == b"0" or is_full else cursor, 0
        for field, value in zip(found[::2], found[1::2], strict=True):
            if self._cache.keep(known, (b"HGET", self._args[1], field), value) > _SHORT_BYTES:
                known.cursor = None


def _discard(known: _Answers, key: bytes, fields: list[bytes]) -> None:
    """Discard the answers that depend on `fields` of the hash `key`."""
    for field in fields:
        for name in _FIELD_READS:
            known.by_request.pop((name, key, field), None)
    for name in _HASH_READS if fields else ():
        known.by_request.pop((name, key), None)
