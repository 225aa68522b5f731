"""What `raftkv backup verify` and `restore` do with the location of a continuous backup."""

from collections.abc import Callable
from datetime import UTC
from typing import Final

from raftkv.admin.shards.copies import missing_group
from raftkv.backup.continuous.catalog import Catalog, has_logs, shows_logs
from raftkv.backup.continuous.rereading import choosing_again
from raftkv.backup.full.retention import name_of
from raftkv.backup.history.moments import shown
from raftkv.backup.history.protocol import Moment, Time
from raftkv.backup.restore.replay import Replay
from raftkv.backup.restore.source import Selection, fixed_moment, select
from raftkv.backup.stores.location import Location
from raftkv.errors import BackupError
from raftkv_cli.hints import shell_word
from raftkv_cli.output import print_json, print_line
from raftkv_cli.progress import progress_bar

_GROUPS_DIFFER: Final = "Each group has its own log, so the groups may reach slightly different points in time."


def is_continuous(location: Location, names: list[str], at: Moment | None, log: str | None) -> bool:
    """Return whether `location`, which has the entries `names`, holds a continuous backup. Raises `BackupError`."""
    if shows_logs(names):
        return True
    if at is None and log is None:
        return False
    if has_logs(location):  # `names` hides the error of a listing if a single backup could be read
        return True
    raise BackupError(
        f"{location} has no continuous backup; --at and --log need the location in backup_to of nodes with backup_log_ms"
    )


def verify(
    location: Location,
    passphrase: bytes | None,
    at: Moment | None,
    log: str | None,
    warn: Callable[[str], None],
    *,
    as_json: bool,
) -> None:
    """Replay the chosen log, or that of each group, and print the moments that were reached."""
    moment = fixed_moment(at)

    def attempt() -> tuple[Selection, list[Replay]]:
        selection = select(Catalog(location, passphrase), moment, log, warn)
        replays = selection.replays()
        for replay in replays:
            with progress_bar("verifying") as progress:
                replay.verify(progress)
        return selection, replays

    selection, replays = choosing_again(attempt)
    if log is None and (missing := missing_group(selection.maps([replay.source for replay in replays]))):
        raise BackupError(
            f"{location} lacks group {missing}; to verify a single group, give --log {selection.logs[0].name}"
        )
    if as_json:
        documents = [_document(replay) for replay in replays]
        whole = {"location": str(location), "encrypted": documents[0]["encrypted"], "groups": documents}
        print_json(documents[0] if len(documents) == 1 else whole)
        return
    print_line(f"verified {location}")
    for replay in replays:
        print_line(f"It holds {described(replay)}.")
    if len(replays) > 1:
        print_line(_GROUPS_DIFFER)


def replay_to_restore(
    location: Location,
    passphrase: bytes | None,
    at: Moment | None,
    log: str | None,
    warn: Callable[[str], None],
    options: str,
) -> Replay:
    """Return the chosen state. For a sharded cluster, raise `BackupError` with a command for each group."""
    selection = select(Catalog(location, passphrase), at, log, warn)
    if len(selection.logs) == 1:
        [replay] = selection.replays()
        if replay.source.shards is not None:
            warn(_GROUPS_DIFFER)
        return replay
    if isinstance(time := selection.moment, Time):
        options += f" --at {shell_word(shown(time.ms, UTC))}"
    commands = [
        f"  raftkv backup restore {location.as_argument()} --log {one.name} {options}  # {one.group}\n"
        for one in selection.logs
    ]
    raise BackupError(
        f"{location} holds a sharded cluster, and each group needs its own node. Run:\n{''.join(commands)}"
        f"Then start these nodes, and run `raftkv shard resume` with all of them in --server. {_GROUPS_DIFFER}"
    )


def described(replay: Replay) -> str:
    """Describe the moment that `replay` has reached."""
    source, plan = replay.source, replay.plan
    group = "" if source.shards is None else f"the group {source.shards.group} of "
    base = "" if plan.base is None else f"the full backup {name_of(plan.base)} and "
    segments = f"{len(plan.segments):,} {'log segment' if len(plan.segments) == 1 else 'log segments'}"
    return (
        f"{group}the cluster {source.cluster_name} as of {source.created:%Y-%m-%d %H:%M:%S}.{source.created_ms % 1000:03} "
        f"UTC (entry {plan.place}): {base}{segments}, {'not encrypted' if replay.log.passphrase is None else 'encrypted'}"
    )


def _document(replay: Replay) -> dict[str, object]:
    return {
        "location": str(replay.log.root),
        "encrypted": replay.log.passphrase is not None,
        "source": replay.source,
        "log": replay.log.name,
        "base": None if replay.plan.base is None else name_of(replay.plan.base),
        "pieces": len(replay.plan.segments),
    }
