"""All logs in a location, and which of them are the newest.

A log is an *end* unless another log descends from it and it has not grown since. A restore takes the only end. It never
chooses among several, because the newest may be an empty cluster that a supervisor started after the loss.
A log whose claim is lower than another's is no end, because what it has gained since was never acknowledged.
The names of its files show whether a log has grown, so one that is no end may be archived.
An epoch with only scheduled backups has no header. It continues those that had ended before the operator began it.
"""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from datetime import UTC

from msgspec.structs import replace

from raftkv.backup.continuous.header import HEADER_FILE, LOG_NAME, Ancestor, log_name
from raftkv.backup.continuous.log import Log
from raftkv.backup.continuous.log_segments import Keys
from raftkv.backup.continuous.parallel import in_parallel
from raftkv.backup.continuous.rereading import Pruned
from raftkv.backup.full.archive import SCHEDULED_NAME, find_manifest
from raftkv.backup.full.manifest import MANIFEST_FILE, Manifest, Source, TornManifest
from raftkv.backup.full.retention import is_unanswered, name_of
from raftkv.backup.history.moments import shown
from raftkv.backup.stores.location import Location, is_archived, reported, with_brief_retries
from raftkv.errors import BackupError


def has_logs(location: Location) -> bool:
    """Return whether `location` is the destination of a continuous backup. Raises `BackupError`."""
    with reported(location, "list"):
        return shows_logs(location.names())


def has_backups(location: Location) -> bool:
    """Return whether a cluster has put a log or a scheduled backup into `location`. Raises `BackupError`."""
    with reported(location, "list"):
        return any(map(short_id, location.names()))


def shows_logs(names: list[str]) -> bool:
    """Like `has_logs`, for a location with the entries `names`."""
    return MANIFEST_FILE not in names and any(map(LOG_NAME.match, names))


def short_id(name: str) -> str:
    """Return the digits of the cluster id in the name of a log or of a scheduled backup; empty for any other name."""
    found = LOG_NAME.match(name) or SCHEDULED_NAME.fullmatch(name)
    return "" if found is None else found["cluster_id"]


class Catalog:
    """What `location` holds now, or only what it holds of the cluster `cluster_id`. Blocks, and raises `BackupError`.

    It does not read again the logs that the catalog `earlier` shows as continued.

    Attributes:
        logs: by name. A cluster with only scheduled backups has a log without segments.
        manifests: those of the logs' full backups, by name.
        unreadable: the error for each scheduled backup whose manifest cannot be read.
        unanswered: those of them for which the store has failed, so that they may be intact.
        archived: those of them that the store has archived.
        incomplete: the scheduled backups that have no whole manifest.
        torn: the error for each of them that has part of one.
    """

    def __init__(
        self,
        location: Location,
        passphrase: bytes | None,
        cluster_id: str = "",
        keys: Keys | None = None,
        earlier: Catalog | None = None,
    ) -> None:
        self.location = location
        self.logs: dict[str, Log] = {}
        self.manifests: dict[str, Manifest] = {}
        self.unreadable: dict[str, str] = {}
        self.incomplete: list[str] = []
        self.unanswered: list[str] = []
        self.archived: list[str] = []
        self.torn: dict[str, str] = {}
        self._passphrase = passphrase
        self._keys = keys
        self._cluster_id = cluster_id
        with reported(location, "list"):
            names = [name for name in location.directories() if short_id(name).startswith(cluster_id[:8])]
        names = [*filter(LOG_NAME.match, names), *sorted(filter(SCHEDULED_NAME.fullmatch, names), reverse=True)]
        self._found: dict[str, Log | Manifest | BackupError | None] = {} if earlier is None else earlier._continued()
        unread = [name for name in names if name not in self._found]
        self._found.update(zip(unread, in_parallel(location, _read_directory, unread), strict=True))
        failed = [name for name in unread if is_unanswered(self._found[name])]
        if not all(map(self._is_superseded, failed)):
            self._found.update(zip(failed, in_parallel(location, _read_manifest, failed), strict=True))
        for name in names:
            if isinstance(found := self._found[name], Log):
                self.log(name).adopt(found)
            else:
                self._add_backup(name, found)
        if self.archived:
            self._assign_archived()

    def _is_superseded(self, backup: str) -> bool:
        """Return whether a later backup of its log, or one of a descendant, was read. It then gets no long retries."""
        own = short_id(backup)
        logs = {short_id(name): found for name, found in self._found.items() if isinstance(found, Log)}
        heirs = {heir for heir, log in logs.items() if any(short_id(one.log) == own for one in log.ancestors)}
        later = (name for name, found in self._found.items() if name > backup and isinstance(found, Manifest))
        return any(short_id(name) in (own, *heirs) for name in later)

    def _assign_archived(self) -> None:
        """Give each archived backup to the logs with its id. A run without segments is known only from its heirs."""
        names = {*self.logs, *(one.log for log in self.logs.values() for one in log.ancestors)}
        by_id: dict[str, dict[str, str]] = {}
        for backup in self.archived:
            by_id.setdefault(short_id(backup), {})[backup] = self.unreadable[backup]
        for name in sorted(names):
            if short_id(name) in by_id:
                self.log(name).archived |= by_id[short_id(name)]

    def _continued(self) -> dict[str, Log | Manifest | BackupError | None]:
        ends = self.ends()
        ids = {short_id(one.log) for end in ends for one in end.ancestors} - {short_id(end.name) for end in ends}
        return {
            name: found
            for name, found in self._found.items()
            if short_id(name) in ids and (isinstance(found, Log | Manifest) or name in self.unanswered)
        }

    @contextmanager
    def reading(self) -> Iterator[None]:
        """Raise `Pruned` in place of an error of the block, if the location has lost files since it was listed."""
        try:
            yield
        except BackupError as error:
            if not isinstance(error, Pruned):
                self._check_not_pruned()
            raise

    def check_none_missed(self) -> None:
        """Raise `Pruned` if a cluster seems to have no full backup only because it has just replaced the listed one."""
        if {*map(short_id, self.incomplete)} - {*map(short_id, self.manifests)}:
            self._check_not_pruned()

    def _check_not_pruned(self) -> None:
        try:
            is_pruned = self._is_pruned(Catalog(with_brief_retries(self.location), None, self._cluster_id))
        except BackupError:
            return
        if is_pruned:
            raise Pruned(
                f"a running cluster has deleted the chosen backup in {self.location} while it was being read. Try "
                "again, or give the reader more time with a higher backup_keep or backup_every_ms"
            ) from None

    def _is_pruned(self, now: Catalog) -> bool:
        """Retention deletes segments only after an older full backup, or after a log has got its first."""
        if self.manifests.keys() - now.manifests.keys() - now.unreadable.keys():
            return True
        if {*map(short_id, now.manifests)} - {*map(short_id, [*self.manifests, *self.unreadable])}:
            return True
        tips = {name: log.newest() for name, log in self._found.items() if isinstance(log, Log)}
        return any(tip and tip not in now.log(name).newest_first(tip.clock_ms) for name, tip in tips.items())

    def log(self, name: str) -> Log:
        """Return the log `name`, which need not exist."""
        if name not in self.logs:
            self.logs[name] = Log(self.location, name, self._passphrase, self._keys)
        return self.logs[name]

    def log_of(self, source: Source) -> Log:
        """Return the log to which a backup belongs. A cluster's first backup may precede its unique id."""
        for log in () if source.unique_id else sorted(self.logs.values(), key=lambda log: log.name == log_name(source)):
            known = log.source
            if known and known.cluster_id == source.cluster_id and known.origin.is_tied_to(source.origin):
                return log
        return self.log(log_name(source))

    def _add_backup(self, name: str, found: Manifest | BackupError | None) -> None:
        if isinstance(found, Manifest):
            if found.scheduled and name_of(found.source) == name:
                self.log_of(found.source).bases.append(found.source)
                self.manifests[name] = found
        elif found is None:
            self.incomplete.append(name)
        elif isinstance(found.__cause__, TornManifest):
            self.incomplete.append(name)
            self.torn[name] = str(found)
        else:
            self.unreadable[name] = str(found)
            if is_archived(found):
                self.archived.append(name)
            elif is_unanswered(found):
                self.unanswered.append(name)

    def highest_index(self, log: Log) -> int:
        """Return the highest entry that any epoch of the cluster of `log` is known to have reached."""
        indexes = [log.as_ancestor().index, *(one.index for one in log.ancestors)]
        for other in self.logs.values():
            if other.source and log.source and other.source.first_cluster_id == log.source.first_cluster_id:
                indexes += [other.source.index, other.as_ancestor().index]
        return max(indexes)

    def highest_claim(self) -> str:
        """Return the highest claim that a log with data has or descends from; empty if there is none."""
        used = [log for log in self.logs.values() if not log.is_empty()]
        inherited = [one.fence or "" for log in used for one in log.ancestors[:1]]
        return max([*inherited, *(log.claim() for log in used)], default="")

    def fenced(self) -> set[str]:
        """Return the logs whose writers another has replaced."""
        if not (highest := self.highest_claim()):
            return set()
        claims = {name: log.claim() for name, log in self.logs.items()}
        unknown = {name for name, log in self.logs.items() if log.archived and log.source is None}
        ancestors = (one for log in self.logs.values() for one in log.ancestors)
        claims |= {one.log: one.claim for one in ancestors if one.claim and one.log in unknown}
        return {name for name, claim in claims.items() if "" < claim < highest}

    def ends(self) -> list[Log]:
        """Return the logs that no other continues."""
        ends = self.ends_by_headers()
        heirs = [log for log in self.logs.values() if log.header is None and not log.periods()]
        return [end for end in ends if not any(_has_superseded(heir, end) for heir in heirs)]

    def ends_by_headers(self) -> list[Log]:
        """Like `ends`, but only the descent that headers record counts."""
        fenced = self.fenced()
        used = {name: log for name, log in self.logs.items() if name not in fenced and not log.is_empty()}
        ancestors = {one for log in used.values() for one in log.ancestors if one.log in used}
        continued = {one.log for one in ancestors if not used[one.log].has_grown_since(one)}
        return [used[name] for name in sorted(used.keys() - continued)]

    def heirs_of(self, own: Source) -> list[Log]:
        """Return the ends that later runs have made of the cluster `own`, unless that has itself uploaded more since."""
        log, ends = self.log_of(own), self.ends()
        if log in ends:
            return []
        return [
            end
            for end in ends
            if any(one.log == log.name for one in end.ancestors) or (end.source and _is_later(end.source, own))
        ]

    def choose(self, name: str | None = None) -> list[Log]:
        """Return the log `name`, or else the only end, or one for each group that there has been. See `select`."""
        if name is not None:
            if name not in self.logs or self.logs[name].is_empty():
                used = [log for log in self.logs.values() if not log.is_empty()]
                raise BackupError(
                    f"{self.location} has no log {name!r}{'; it has:' if used else ''}{self.options_for(used)}"
                )
            if error := self.logs[name].archived.get(HEADER_FILE):
                raise BackupError(error)
            return [self.logs[name]]
        known = {short_id(log.name) for log in self.logs.values() if not log.is_empty()}
        for backup, error in self.unreadable.items():
            if short_id(backup) not in known:
                raise BackupError(f"{error}. It may hold the newest state; repair it, or move it away")
        ends = self.ends()
        for log in ends or self.logs.values():
            if log.archived and (log.source is None or HEADER_FILE in log.archived):
                raise BackupError(
                    f"{log.name} may hold the newest state, but is archived: {min(log.archived.values())}"
                )
        if not ends:
            raise BackupError(f"there is no complete backup in {self.location} yet")
        if is_fork(ends):
            raise BackupError(
                f"{self.location} holds the backups of {len(ends)} clusters, and none continues the others: they are "
                f"unrelated, or have forked at a restore. {_way_out(ends)}:{self.options_for(ends)}"
            )
        return ends

    def line_of(self, log: Log) -> tuple[Ancestor, ...]:
        """Return the ancestors of a cluster that is restored from `log`, without those that have been deleted."""
        parent = replace(log.as_ancestor(), fence=self.highest_claim() or None, claim=log.claim() or None)
        return parent, *(one for one in log.ancestors if one.log in self.logs)

    def options_for(self, logs: Iterable[Log]) -> str:
        """Return a line with the option --log for each of `logs`."""
        return "".join(f"\n  --log {log.name}   ({self.described(log)})" for log in logs)

    def described(self, log: Log) -> str:
        """Return what distinguishes `log` from others, for a user who must choose."""
        reach, source = log.as_ancestor(), log.source
        facts = [f"id {short_id(log.name)}"]
        if source is not None and source.shards is not None:
            facts.append(f"group {source.shards.group}")
        if until_ms := max([reach.newest[0], *(base.created_ms for base in log.bases)]):
            facts.append(f"up to entry {reach.index}, at about {shown(until_ms, UTC)}")
        if log.bases:
            facts.append(f"{self.manifests[name_of(log.bases[0])].rows:,} rows in its last full backup")
        else:
            facts.append("archived" if log.archived else "no full backup")
        return "; ".join(facts)


def read_whole(location: Location, passphrase: bytes | None, keys: Keys | None = None) -> Catalog:
    """Return the catalog of `location`. Raises `BackupError` if the store has failed to return a manifest."""
    catalog = Catalog(location, passphrase, keys=keys)
    if catalog.unanswered:  # a log would seem shorter than it is
        raise BackupError(catalog.unreadable[catalog.unanswered[0]])
    return catalog


def _read_directory(root: Location, name: str) -> Log | Manifest | BackupError | None:
    """Return a log with its header and its newest listing, or the result of reading a backup's manifest."""
    if LOG_NAME.match(name):
        log = Log(root, name, None)
        with log.unless_archived(HEADER_FILE):
            log.header = log.read_header()
        with suppress(BackupError):  # a step that needs the listing repeats it
            log.newest()
        return log
    return _read_manifest(with_brief_retries(root), name)


def _read_manifest(root: Location, name: str) -> Manifest | BackupError | None:
    try:
        return find_manifest(root.child(name))
    except BackupError as error:
        return error


def _has_superseded(heir: Log, log: Log) -> bool:
    """Return whether `log` had ended before the command that began `heir`, and before the first backup of that."""
    own, other = heir.source, log.source
    if not (own and own.begun_ms and other and other.is_other_epoch_of(own)) or (other.begun_ms or 0) >= own.begun_ms:
        return False
    ended_ms = log.ended_ms()
    return ended_ms is not None and ended_ms <= min([own.begun_ms, *(base.created_ms for base in heir.bases)])


def _is_later(other: Source, own: Source) -> bool:
    """Return whether `other` is a later run of the cluster `own`, whose log retention may have deleted and forgotten."""
    is_related = other.first_cluster_id == own.first_cluster_id and own.unique_id in ("", other.unique_id)
    return is_related and other.cluster_id != own.cluster_id and other.epoch >= own.epoch and other.index > own.index


def is_fork(ends: list[Log]) -> bool:
    """Return whether a restore would have to choose among `ends`."""
    return len(ends) > 1 and not are_groups(ends)


def _way_out(ends: list[Log]) -> str:
    if any(log.source and log.source.shards for log in ends):
        advice = (
            "Delete the logs of the other cluster with `raftkv backup prune --log`. To restore a group, choose its log"
        )
        if unknown := next((log for log in ends if not (log.source and log.source.unique_id)), None):
            return f"Or {unknown.name} is a group of the same cluster, which only its next full backup shows. {advice}"
        return advice
    return (
        "Stop the cluster that you do not want, and delete its log with `raftkv backup prune`, or give the other a new "
        "backup_to. To delete nothing, stop them all, choose one with `raftkv backup rollback`, and restore it. "
        "`raftkv backup list` compares them, and export, verify and restore also take --log"
    )


def are_groups(logs: list[Log]) -> bool:
    """Return whether `logs` are different groups of one sharded cluster.

    The family is the home group's unique id, which its manifests have even before it is sharded. Groups that were
    restored as a new cluster have no family until they resume.
    """
    sources = [log.source for log in logs if log.source]
    families = {source.shards.family for source in sources if source.shards} - {""}
    if len(sources) < len(logs) or len({log.group for log in logs}) < len(logs) or len(families) > 1:
        return False
    return all(source.shards or source.unique_id in families for source in sources)
