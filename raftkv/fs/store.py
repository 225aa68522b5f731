"""`Store`: the client of a file system, and the requests that the other modules send through it."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final, cast

from raftkv.client import Client
from raftkv.client.channel import advance_session, timeout_of
from raftkv.client.command import AnyCommand, Command, Kind
from raftkv.client.replies import as_is
from raftkv.coordination.backend import Source, ThreadBackend
from raftkv.errors import RaftkvError, WatchFailed

Words = tuple[bytes, ...]
"""A command name and its arguments."""

_MAX_LOCAL_READS: Final = 256
"""A local read starts again if the node applies a write meanwhile, so a longer one goes to the node."""


def _atomic(commands: Iterable[Words], watches: Mapping[bytes, int]) -> AnyCommand:
    words = [b"RAFTKV.EXEC", b"%d" % len(watches)]
    for key, revision in watches.items():
        words += key, b"%d" % revision
    for command in commands:
        words += b"%d" % len(command), *command
    return Command(tuple(words), Kind.WRITE, as_is)


def _reads(commands: Iterable[Words]) -> list[AnyCommand]:
    return [Command(words, Kind.READ, as_is) for words in commands]


def _read_locally(client: Client[bytes], commands: list[Words]) -> list[Any] | None:
    """Return the replies from the state of an embedded node that has every acknowledged write; else None."""
    state = client._local_state() if len(commands) <= _MAX_LOCAL_READS else None
    found = state.read(commands) if state is not None and state.is_current() else None
    return None if found is None else found[1]


def _send(client: Client[bytes], commands: Sequence[AnyCommand]) -> list[Any]:
    """Send `commands` in pipelines that are short enough for one timeout each."""
    if len(commands) == 1:
        return [client.run(commands[0])]
    replies: list[Any] = []
    for start in range(0, len(commands), 1000):
        pipeline = client.pipeline()
        for command in commands[start : start + 1000]:
            pipeline.run(command)
        replies += pipeline.execute()
    return replies


class Store:
    """Sends requests for a file system. Whatever the client's own levels, metadata is linearizable and durable."""

    def __init__(self, source: Source) -> None:
        self.source = source
        self.may_read_revisions = True
        """False once the user has been denied them, as one with only ``+@read`` is."""
        self.lost_files: list[str] = []
        """The failures of files that were never closed, until an operation reports them."""
        self._backend = ThreadBackend(source, "FileSystem")
        self._views: tuple[object, Client[bytes], Client[bytes]] | None = None
        """The source's client, and its views for metadata and for content."""

    @property
    def client(self) -> Client[bytes]:
        """The source's current client, with its load-balancing policy."""
        return cast("Client[bytes]", self._backend.client().in_bytes())

    @property
    def timeout_s(self) -> float:
        """The seconds allowed per request."""
        return timeout_of(self.client)

    @property
    def leader(self) -> Client[bytes]:
        """The view for metadata."""
        return self._current_views()[1]

    def _current_views(self) -> tuple[object, Client[bytes], Client[bytes]]:
        client, views = self._backend.client(), self._views
        if views is None or views[0] is not client:  # a restarted node has a new client
            plain = client.in_bytes()
            leader = plain.spreading("leader").reading("linearizable").writing("quorum")
            views = self._views = client, leader, plain.reading("session")
        return views

    def read(self, commands: Iterable[Words]) -> list[Any]:
        """Run reads in order, and return their replies."""
        client, commands = self.leader, [*commands]
        return _read_locally(client, commands) or _send(client, _reads(commands))

    def read_anywhere(self, commands: Iterable[Words], index: int) -> list[Any]:
        """Run reads at a node of the client's choice, once it has applied the log up to `index`."""
        client, commands = self._current_views()[2], [*commands]
        if replies := _read_locally(client, commands):
            return replies
        advance_session(client, index)
        return _send(client, _reads(commands))

    def write(self, commands: Iterable[Words], watches: Mapping[bytes, int] | None = None) -> None:
        """Apply `commands` atomically. Raise `WatchFailed` instead unless the keys have the revisions in `watches`."""
        self._check(self.leader.run(_atomic(commands, watches or {})))

    def write_each(self, transactions: Iterable[Iterable[Words]]) -> None:
        """Apply each of `transactions` atomically, in one pipeline."""
        for replies in _send(self.leader, [_atomic(commands, {}) for commands in transactions]):
            self._check(replies)

    @staticmethod
    def _check(replies: list[Any] | None) -> None:
        if replies is None:
            raise WatchFailed("other clients kept changing the same files; nothing was changed")
        for reply in replies:
            if isinstance(reply, RaftkvError):
                raise reply
