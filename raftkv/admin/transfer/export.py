"""Copies one moment of each group of a cluster, and writes its keys as an export."""

import tempfile
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import ExitStack
from itertools import chain
from typing import IO, Final

import msgspec

from raftkv.admin.cluster import Admin
from raftkv.admin.reporter import Progress
from raftkv.admin.shards.copies import Check, copy_groups
from raftkv.admin.transfer.json_lines import MARKER, VERSION, to_line
from raftkv.admin.transfer.left_out import left_out
from raftkv.admin.transfer.libraries import omitted_libraries
from raftkv.admin.transfer.records import Record
from raftkv.admin.transfer.resp_export import RespExport
from raftkv.admin.transfer.snapshot import Snapshot, records_of
from raftkv.backup.full.download import read_state
from raftkv.backup.full.manifest import Source
from raftkv.errors import Unavailable
from raftkv.kv.algorithms.glob import Pattern

_PROGRESS_KEYS: Final = 1000

ShowLine = Callable[[object], None]


def take_snapshots(
    spools: ExitStack, admin: Admin, slots: range, without: Collection[str], *, timeout_s: float, allow_stale: bool
) -> list[Snapshot]:
    """Copy the groups that own `slots`, except those `without`, to temporary files that last as long as `spools`."""
    snapshots: list[Snapshot] = []
    is_sharded = False

    def copy(nodes: Admin, check: Check) -> Source:
        def fill(source: Source, pages: Iterator[bytes]) -> Source:
            nonlocal is_sharded
            is_sharded |= source.shards is not None
            check(source)
            snapshots[-1].fill(source, pages, progress)
            return source

        snapshots.append(Snapshot(spools.enter_context(tempfile.TemporaryFile())))  # noqa: SIM115
        with admin.reporter.progress("reading") as progress:
            return read_state(
                list(nodes.resolved_addresses()),
                lambda address: admin.open_connection(address, timeout_s=timeout_s),
                fill,
                timeout_s=timeout_s,
                allow_stale=allow_stale,
                what="export",
            )

    try:
        copy_groups(admin, copy, slots, without)
    except Unavailable as error:
        hint = ". Nothing was exported; --without GROUP exports the other groups" if is_sharded else ""
        raise Unavailable(f"{error}{hint}") from error
    return snapshots


def write_export(
    output: IO[bytes],
    form: str,
    snapshots: list[Snapshot],
    db: int | None,
    progress: Progress,
    show: ShowLine | None,
    patterns: Sequence[Pattern] = (),
    lost_tasks: int = 0,
) -> tuple[int, list[str]]:
    """Write an export in the format `form`. Return the number of keys, and the warnings about them.

    If `show` is given, it gets the JSON Lines in place of `output`, before they are encoded. With `patterns`, the
    export has only the keys that match one, and no function libraries. JSON Lines record `lost_tasks`, so that an
    import reports them too: a pipeline has the exit code of its last command.
    """
    count = seen = 0
    total = sum(snapshot.estimated_keys() for snapshot in snapshots)
    warnings: list[str] = []

    def count_key(is_written: bool = True) -> None:
        nonlocal count, seen
        count, seen = count + is_written, seen + 1
        if seen % _PROGRESS_KEYS == 0:
            progress(seen, max(seen, total))

    def is_match(key: bytes) -> bool:
        if any(pattern.matches(key) for pattern in patterns):
            return True
        count_key(is_written=False)
        return False

    wanted = is_match if patterns else None
    if form == "resp":
        commands = RespExport(snapshots, db, wanted)
        commands.write(output, count_key)
        warnings += commands.warnings()
    else:
        records = chain.from_iterable(records_of(snapshot, db, wanted) for snapshot in snapshots)
        _write_lines(output, records, count_key, show, lost_tasks)
    if db is None and wanted is None and (kinds := ", ".join(left_out(snapshots, has_registry=form != "resp"))):
        warnings.append(f"the export leaves out the cluster's {kinds}; a backup has them")
    if wanted is None and (form != "resp" or db is not None):
        warnings += omitted_libraries(snapshots)
    output.flush()
    progress(seen, seen)
    return count, warnings


def _write_lines(
    output: IO[bytes], records: Iterator[Record], count_key: Callable[[], None], show: ShowLine | None, lost_tasks: int
) -> None:
    encode = msgspec.json.Encoder().encode

    def write(line: object) -> None:
        if show:
            show(line)
        else:
            output.write(encode(line) + b"\n")

    write({MARKER: "begin", "version": VERSION})
    for record in records:
        write(to_line(record))
        if not record.more:
            count_key()
    write({MARKER: "end"} | ({"tasks_left_out": lost_tasks} if lost_tasks else {}))
