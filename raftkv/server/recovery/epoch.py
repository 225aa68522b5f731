"""Builds the first data directory of a new epoch in `STAGING`, from a node's own data or from a backup.

Both sources pass through `backup.restore.build`, so that no fencing token is issued twice. Nothing else in the
directory changes until `commit_replacement`. Everything here blocks.
"""

import secrets
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial

from msgspec.structs import replace

from raftkv.backup.continuous.rereading import choosing_again
from raftkv.backup.full.archive import Progress
from raftkv.backup.full.manifest import Source
from raftkv.backup.full.unpack import Finish, Succession, Target, build
from raftkv.backup.restore.replay import Replay, record_descent
from raftkv.backup.stores.hashes import normal_forms
from raftkv.codec.recovery import Plan, Recovery
from raftkv.errors import BackupError, InvalidRequest, StorageError
from raftkv.raft.types import Configuration
from raftkv.server.config.settings import NodeSettings
from raftkv.server.recovery.absent import absent_members
from raftkv.server.recovery.backups import backup_holding, open_backup
from raftkv.server.recovery.lost_voters import demand_for, unfenced_voters
from raftkv.server.recovery.record import Record, Stage, store_record
from raftkv.server.recovery.replacement import STAGING, begin_replacement
from raftkv.server.recovery.survivor import SurvivorData, open_survivor
from raftkv.server.startup.data_directory import WAL_SETTINGS
from raftkv.storage.disk import OsDisk
from raftkv.storage.identity import load_identity
from raftkv.support.events import EventLogger


@contextmanager
def _staging(disk: OsDisk, source: SurvivorData | Replay) -> Iterator[OsDisk]:
    try:
        begin_replacement(disk)
        if isinstance(source, SurvivorData):
            source.state.add_checkpoint(STAGING)
        yield OsDisk(disk.root / STAGING)
    except BaseException:
        with suppress(StorageError):  # the next start deletes it
            disk.remove_tree(STAGING)
        raise


def build_offline(
    disk: OsDisk, survivor: SurvivorData, now_ms: int, progress: Progress, check: Callable[[], None]
) -> None:
    """Build the epoch that follows that of `survivor`. `check` is called once its log is loaded, and may raise."""
    identity = survivor.identity
    address = next((one.peer_address for one in survivor.configuration.members if one.id == identity.node), "")
    succession = Succession(secrets.token_bytes(16), identity.epoch + 1, lambda former: check())
    target = Target(
        data_dir=disk.root, name=identity.node, peer_address=address, begun_ms=now_ms, succession=succession
    )
    with _staging(disk, survivor) as staging:
        build(survivor, target, staging, WAL_SETTINGS, progress, None)


def build_online(
    settings: NodeSettings,
    disk: OsDisk,
    recovery: Recovery,
    plan: Plan,
    events: EventLogger,
    progress: Progress,
    is_stopping: Callable[[], bool],
) -> tuple[Recovery, Source]:
    """Build the epoch of `recovery`, with the record that it has begun. Return that, and what was loaded.

    Raises:
        InvalidRequest: the source shows what the operator could not know, and would have had to refuse.
        BackupError, StorageError: the source cannot be read, or the disk failed.
    """
    return choosing_again(partial(_build_online, settings, disk, recovery, plan, events, progress, is_stopping))


def _build_online(
    settings: NodeSettings,
    disk: OsDisk,
    recovery: Recovery,
    plan: Plan,
    events: EventLogger,
    progress: Progress,
    is_stopping: Callable[[], bool],
) -> tuple[Recovery, Source]:
    def warn(reason: str) -> None:
        events.warning("restore_warning", reason=reason)

    def note_members(former: Configuration) -> None:
        nonlocal recovery
        recovery = _begun(recovery, former)

    with ExitStack() as stack:
        replay = None
        if plan.backup is not None:
            replay = stack.enter_context(open_backup(settings, plan.backup, warn, is_stopping))
        source: SurvivorData | Replay
        if not plan.uses_backup and (identity := load_identity(disk)) is not None:
            source = stack.enter_context(open_survivor(disk, identity, events))
            source.summary()
            if replay is not None and backup_holding(replay).reach > source.reach:
                raise InvalidRequest(f"the backup has meanwhile got ahead of {settings.name}; repeat the command")
        elif replay is not None:
            source = replay
        else:
            raise BackupError("the backup has vanished since it was read")
        source.warn = warn
        source.highest_index = max(source.highest_index, plan.highest_index, replay.highest_index if replay else 0)
        target = Target(
            data_dir=disk.root,
            name=settings.name,
            peer_address=str(settings.peer_address),
            begun_ms=recovery.begun_ms,
            succession=Succession(
                recovery.id, recovery.epoch, note_members, is_online=True, from_backup=source is replay
            ),
        )
        staging = stack.enter_context(_staging(disk, source))
        build(source, target, staging, WAL_SETTINGS, progress, None if replay is None else _descent_from(replay))
        store_record(staging, Record(recovery, Stage.ENTERED))
    return recovery, source.source


def _begun(recovery: Recovery, former: Configuration) -> Recovery:
    """Return `recovery` with the `former` roles. With only empty nodes, the operator could not know the voters."""
    if demand := demand_for(unfenced_voters(former, recovery.peers), recovery.lost):
        raise InvalidRequest(demand)
    return replace(
        recovery,
        has_begun=True,
        voters=tuple(one.id for one in former.members if one.id not in former.standbys),
        standbys=former.standbys,
        absent=absent_members(former, recovery.peers),
    )


def _descent_from(replay: Replay) -> Finish:
    """The new epoch continues the log as far as it reaches now. Anything later is a fork, whatever the clocks say."""
    forms = tuple(sorted(normal_forms(str(replay.catalog.location))))
    return partial(record_descent, replay.ancestors, read_from=forms)
