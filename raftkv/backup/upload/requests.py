"""What a node asks of its destination. Each request is a value, so that a child process can run it as well."""

from collections.abc import Callable
from contextlib import suppress
from typing import Any, ClassVar, Protocol, TypeVar

from msgspec import Struct, field
from msgspec.structs import replace

from raftkv.backup.continuous.catalog import Catalog, read_whole
from raftkv.backup.continuous.claims import check_claim, delete_claims_below
from raftkv.backup.continuous.header import HEADER_FILE, Header, log_name
from raftkv.backup.continuous.log import Log
from raftkv.backup.continuous.log_segments import Content, DamagedLogSegment, Keys, LogSegment, OtherKey, Point
from raftkv.backup.continuous.retention import check_all_read, prune_ancestors, prune_segments
from raftkv.backup.continuous.successor import Successor, find_successor
from raftkv.backup.full.manifest import Source
from raftkv.backup.full.retention import name_of
from raftkv.backup.history.protocol import Place
from raftkv.backup.restore.later_runs import LastWrite, LaterRun, find_later_run, find_uploaded_write
from raftkv.backup.restore.plan import Break, follow_parents
from raftkv.backup.stores.at_exit import current_settings
from raftkv.backup.stores.location import (
    Location,
    check_location,
    disconnect,
    existing,
    limit_retries,
    locate,
    reported,
)
from raftkv.backup.stores.moved import check_not_moved, record_move
from raftkv.backup.upload.adoption import adopt
from raftkv.backup.upload.moving import arrive, check_vacant, leave
from raftkv.backup.upload.plain import check_plain_log
from raftkv.errors import BackupError, Fenced

_Result = TypeVar("_Result")
_Result_co = TypeVar("_Result_co", covariant=True)


class Session:
    """A connection to the destination `where`. `Open` sets `header` and `log`."""

    header: Header
    log: Log

    def __init__(self, where: str, passphrase: bytes | None, on_progress: Callable[[], None] = lambda: None) -> None:
        self.connected: Location | None = None
        """If set, it is used until a request fails. A new S3 client stalls all requests of the process while it loads."""
        self.opened_with = ""
        """The `current_settings` when `connect` last opened a connection."""
        self._own: Location | None = None
        self._on_progress = on_progress
        self.where = where
        self.passphrase = passphrase
        self.keys = Keys(passphrase)

    def connect(self) -> Location:
        """Return the destination. The node repeats failed requests itself, and reports their errors meanwhile."""
        self.close()
        if (location := self.connected) is None:
            self.opened_with = current_settings()
            location = self._own = locate(self.where, what="the backup destination", on_progress=self._on_progress)
        return limit_retries(location, brief=True)

    def close(self) -> None:
        """Close the connection that `connect` has opened. Thread-safe."""
        disconnect(self._own)

    def catalog(self, *, whole: bool = False) -> Catalog:
        """Return what the destination holds now of this cluster, or with `whole`, of all clusters."""
        return Catalog(self.log.root, self.passphrase, "" if whole else self.header.source.cluster_id, self.keys)

    def call(self, request: Request[_Result]) -> _Result:
        """See `Caller`."""
        try:
            return request.run(self)
        except BackupError:
            self.connected = None
            raise


class Request(Protocol[_Result_co]):
    """A request. `result` is the type that `run` returns."""

    result: ClassVar[Any]

    def run(self, session: Session) -> _Result_co:
        """Carry out the request. It blocks, and raises `BackupError`."""


class Caller(Protocol):
    """Runs requests in one `Session`."""

    def call(self, request: Request[_Result]) -> _Result:
        """Return the result of `request`. After an error, the next request must be `Open`."""


class Preload(Struct, frozen=True, tag=True):
    """Imports the destination's library and derives the key, which would delay the first upload after a failover."""

    result: ClassVar[Any] = None

    def run(self, session: Session) -> None:
        check_location(session.where, what="the backup destination", load=True)
        session.keys.prepare()


class Open(Struct, frozen=True, tag=True):
    """Connects, and returns whether it had to write the header. With `must_exist`, it does not create the destination."""

    result: ClassVar[Any] = bool
    header: Header
    must_exist: bool = False
    writes_header: bool = True
    begun_ms: int = 0
    """See `Configuration`."""
    checks_move: bool = False
    """Whether to refuse a location that the cluster has left."""
    arrives_from: str = ""
    """The location that the backup is leaving for this one."""

    def run(self, session: Session) -> bool:
        session.header = self.header
        root = existing(session.connect()) if self.must_exist else session.connect()
        session.log = Log(root, log_name(self.header.source), session.passphrase, session.keys)
        if self.checks_move:
            check_not_moved(root, self.header.source.cluster_name)
        elif self.arrives_from:
            arrive(root, self.header.source.cluster_name, self.arrives_from)
        if self.writes_header and self.begun_ms:
            stored = session.log.read_header()
            if stored is None or (self.header.ancestors and not stored.ancestors):
                stored = adopt(read_whole(root, session.passphrase, session.keys), self.header, self.begun_ms)
            session.header = replace(self.header, ancestors=stored.ancestors)
        return self.writes_header and session.log.write_header(session.header)


class CheckPlain(Struct, frozen=True, tag=True):
    """Raises `BackupError` if the destination holds encrypted data. The session has no passphrase."""

    result: ClassVar[Any] = None

    def run(self, session: Session) -> None:
        log = Log(session.log.root, session.log.name, None)  # the session's log would remember the listing
        check_plain_log(log, session.header.source.cluster_name)


class FindLaterRun(Struct, frozen=True, tag=True):
    """Returns what `find_later_run` finds for the directory of the node `incarnation`."""

    result: ClassVar[Any] = LaterRun | None
    incarnation: int
    write: LastWrite
    start_index: int | None

    def run(self, session: Session) -> LaterRun | None:
        own = _own_source(session, self.incarnation)
        return find_later_run(session.catalog(whole=True), own, self.write, self.start_index)


class FindUploadedWrite(Struct, frozen=True, tag=True):
    """Returns what `find_uploaded_write` finds in the log of the node `incarnation`."""

    result: ClassVar[Any] = LastWrite | None
    incarnation: int

    def run(self, session: Session) -> LastWrite | None:
        return find_uploaded_write(session.catalog().log_of(_own_source(session, self.incarnation)))


def _own_source(session: Session, incarnation: int) -> Source:
    return replace(session.header.source, incarnations=(incarnation,))  # the state may not have its members yet


class IsListed(Struct, frozen=True, tag=True):
    """Returns whether a listing shows the header that `Open` has written."""

    result: ClassVar[Any] = bool

    def run(self, session: Session) -> bool:
        with reported(session.log.location, "list"):
            return HEADER_FILE in session.log.location.names()


class ReadTip(Struct, frozen=True, tag=True):
    """Reads back the newest intact segment up to the entry `last` that is not among `tried`, and returns its end."""

    result: ClassVar[Any] = tuple[LogSegment, Point] | None
    last: int
    tried: list[str]

    def run(self, session: Session) -> tuple[LogSegment, Point] | None:
        with suppress(OtherKey):
            for segment in session.log.newest_first():
                if segment.last <= self.last and segment.id not in self.tried:
                    with suppress(DamagedLogSegment):
                        return segment, session.log.read(segment).end
        return None


class ListBases(Struct, frozen=True, tag=True):
    """Returns the full backups, newest first."""

    result: ClassVar[Any] = list[Source]

    def run(self, session: Session) -> list[Source]:
        catalog = session.catalog()
        log = catalog.log(session.log.name)
        if not log.bases:
            check_all_read(catalog, log)
        return log.bases


class Add(Struct, frozen=True, tag=True):
    """Uploads the segment that continues `parent`."""

    result: ClassVar[Any] = LogSegment
    parent: str
    content: Content

    def run(self, session: Session) -> LogSegment:
        return session.log.add(self.parent, replace(self.content, claim=session.header.source.claim or None))


class Has(Struct, frozen=True, tag=True):
    """Returns whether all of `segments` exist."""

    result: ClassVar[Any] = bool
    segments: set[LogSegment] = field(name="pieces")

    def run(self, session: Session) -> bool:
        return all(map(session.log.has, sorted(self.segments, key=str)))  # so that a simulation is repeatable


class CheckClaim(Struct, frozen=True, tag=True):
    """Returns why the node is fenced, or an empty string if it may answer."""

    result: ClassVar[Any] = str

    def run(self, session: Session) -> str:
        try:
            check_claim(session.log.root, session.header.source.claim or "")
        except Fenced as error:
            return str(error)
        return ""


class FindSuccessor(Struct, frozen=True, tag=True):
    """Returns the successor of the fenced log `own`, once that serves. It needs no `Open`."""

    result: ClassVar[Any] = Successor | None
    own: Header

    def run(self, session: Session) -> Successor | None:
        root = session.connected = session.connect()
        source = self.own.source
        return find_successor(root, source.claim or "", log_name(source), self.own.ancestors)


class Findings(Struct, frozen=True):
    """Why a full backup is needed, or else the one at which a restore would begin, if any, and the `segments` after it."""

    gap: str
    base: str = ""
    segments: int = field(default=0, name="pieces")


class Audit(Struct, frozen=True, tag=True):
    """Checks that a restore would reach `tip` without the `unverified` full backups. It reads only one segment."""

    result: ClassVar[Any] = Findings
    tip: LogSegment
    unverified: list[str] = []

    def run(self, session: Session) -> Findings:
        log = session.catalog().log(session.log.name)
        log.bases = [base for base in log.bases if name_of(base) not in self.unverified]
        if self.tip not in log.newest_first(self.tip.clock_ms):
            return Findings(f"the log segment {self.tip} is missing from {log.location}")
        try:
            base, segments, _ = follow_parents(log, self.tip, Place(self.tip.last))
        except (Break, OtherKey) as error:
            return Findings(str(error))
        if base is None:
            return Findings("", "", len(segments))
        try:
            log.open_base(base)
        except BackupError as error:  # the passphrase may have changed
            return Findings(str(error))
        if not log.has_data_of(base):
            return Findings(f"the full backup {name_of(base)} has lost its data file")
        return Findings("", name_of(base), len(segments))


class FindFork(Struct, frozen=True, tag=True):
    """Returns why a restore would not choose the log by itself, or an empty string. `checks_move` is as in `Open`."""

    result: ClassVar[Any] = str
    checks_move: bool = False

    def run(self, session: Session) -> str:
        if self.checks_move:
            check_not_moved(session.log.root, session.header.source.cluster_name)
        catalog = session.catalog(whole=True)
        log = catalog.log(session.log.name)
        if log.is_empty() or (session.header.source.claim and log.name in catalog.fenced()):
            return ""
        ends = catalog.ends()
        try:
            catalog.choose()
        except BackupError as error:
            if catalog.unanswered:  # that is no evidence of a fork
                raise
            return str(error)
        return "" if log in ends else "another cluster has been restored from this log, and writes there"


class Prune(Struct, frozen=True, tag=True):
    """Deletes old segments, and with `keep`, old backups of the ancestors. Returns the names of those backups."""

    result: ClassVar[Any] = list[str]
    keep: int | None
    period_ms: int = 0

    def run(self, session: Session) -> list[str]:
        catalog = session.catalog(whole=self.keep is not None)
        log = catalog.log(session.log.name)
        check_all_read(catalog, log)
        prune_segments(log)
        if claim := session.header.source.claim:
            delete_claims_below(log.root, claim)
        return [] if self.keep is None else prune_ancestors(catalog, session.header, self.keep, self.period_ms)


class CheckVacant(Struct, frozen=True, tag=True):
    """See `check_vacant`. It needs no `Open`."""

    result: ClassVar[Any] = None
    own: Source

    def run(self, session: Session) -> None:
        check_vacant(session.connect(), session.passphrase, self.own)


class RecordMove(Struct, frozen=True, tag=True):
    """Marks the location as left for `to`, as `leave` does, or with None, as in use again. It needs no `Open`."""

    result: ClassVar[Any] = str
    own: Source
    to: str | None
    must_exist: bool = False

    def run(self, session: Session) -> str:
        if self.to is not None:
            return leave(session.connect(), session.passphrase, self.own, self.to, must_exist=self.must_exist)
        record_move(session.connect(), self.own.cluster_name, None)
        return ""


AnyRequest = (
    Preload
    | Open
    | CheckPlain
    | FindLaterRun
    | FindUploadedWrite
    | IsListed
    | ReadTip
    | ListBases
    | Add
    | Has
    | CheckClaim
    | FindSuccessor
    | Audit
    | FindFork
    | Prune
    | CheckVacant
    | RecordMove
)
