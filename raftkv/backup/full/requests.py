"""What a node asks of the child process that writes its scheduled backups. Most are methods of `BackupSet`."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, ClassVar, NamedTuple, Protocol, TypeVar

from msgspec import Struct

from raftkv.backup.full.manifest import Manifest, Source
from raftkv.backup.full.retention import BackupSet
from raftkv.backup.stores.at_exit import ExitSettings
from raftkv.backup.stores.location import Location, disconnect, existing, limit_retries, locate
from raftkv.codec.origin import Origin

_Result_co = TypeVar("_Result_co", covariant=True)


class Destination(Struct, frozen=True):
    """Where the scheduled backups of a cluster are, and what identifies them."""

    where: str
    cluster_name: str
    cluster_id: str
    origin: Origin
    must_exist: bool = False
    at_exit: ExitSettings | None = None
    """Only for the child of an exiting program."""

    def open(self, on_progress: Callable[[], None] = lambda: None) -> BackupSet:
        """Return the backups, in this process. The arguments and errors are those of `locate`."""
        return self.at(locate(self.where, what="the backup destination", on_progress=on_progress))

    @contextmanager
    def opened(
        self,
        on_progress: Callable[[], None],
        is_stopping: Callable[[], bool],
        connected: Location | None = None,
    ) -> Iterator[BackupSet]:
        """Like `open`, but disconnect afterwards. `connected` is `where`, if that is open already."""
        location = connected or locate(self.where, what="the backup destination", on_progress=on_progress)
        try:
            yield self.at(limit_retries(location, is_stopping=is_stopping))
        finally:
            if connected is None:
                disconnect(location)

    def at(self, location: Location) -> BackupSet:
        """Like `open`, if `where` is open already."""
        if self.must_exist:
            location = existing(location)
        return BackupSet(location, self.cluster_name, self.cluster_id, self.origin)


class Session(NamedTuple):
    """The opened destination, and the way to the node."""

    backups: BackupSet
    pages: Callable[[], Iterator[bytes]]
    on_progress: Callable[[], None]


class Request(Protocol[_Result_co]):
    """A request. `result` is the type that `run` returns."""

    result: ClassVar[Any]

    def run(self, session: Session) -> _Result_co:
        """Carry out the request. It blocks, and raises `BackupError`."""


class NewestTime(Struct, frozen=True, tag=True):
    """See `BackupSet.newest_ms`."""

    result: ClassVar[Any] = int
    not_after_ms: int

    def run(self, session: Session) -> int:
        return session.backups.newest_ms(self.not_after_ms)


class CheckNotMoved(Struct, frozen=True, tag=True):
    """See `BackupSet.check_not_moved`."""

    result: ClassVar[Any] = None

    def run(self, session: Session) -> None:
        session.backups.check_not_moved()


class NewestHasSlots(Struct, frozen=True, tag=True):
    """See `BackupSet.newest_has_slots`."""

    result: ClassVar[Any] = bool
    start: int
    stop: int

    def run(self, session: Session) -> bool:
        return session.backups.newest_has_slots(range(self.start, self.stop))


class Add(Struct, frozen=True, tag=True):
    """See `BackupSet.add`."""

    result: ClassVar[Any] = Manifest
    source: Source
    passphrase: bytes | None

    def run(self, session: Session) -> Manifest:
        return session.backups.add(self.source, session.pages(), self.passphrase, lambda *_: session.on_progress())


class Prune(Struct, frozen=True, tag=True):
    """See `BackupSet.prune`."""

    result: ClassVar[Any] = list[str]
    verified: Source
    keep: int
    period_ms: int
    begun_ms: int

    def run(self, session: Session) -> list[str]:
        return session.backups.prune(self.verified, self.keep, self.period_ms, self.begun_ms)


class Unrelated(Struct, frozen=True, tag=True):
    """See `BackupSet.unrelated`."""

    result: ClassVar[Any] = list[str]

    def run(self, session: Session) -> list[str]:
        return session.backups.unrelated()


class Unreadable(Struct, frozen=True, tag=True):
    """See `BackupSet.unreadable`."""

    result: ClassVar[Any] = list[str]

    def run(self, session: Session) -> list[str]:
        return session.backups.unreadable()


AnyRequest = NewestTime | CheckNotMoved | NewestHasSlots | Add | Prune | Unrelated | Unreadable
