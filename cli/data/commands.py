"""`raftkv export` and `raftkv import FILE`."""

from __future__ import annotations

import os
import sys
import tempfile
from collections import deque
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, nullcontext
from functools import partial
from itertools import chain
from typing import IO, Final, NoReturn

import click
import msgspec

from raftkv.admin.cluster import Admin
from raftkv.admin.sharding.copies import Check, copy_groups
from raftkv.admin.sharding.groups import at_group, find_groups, group_named, require_groups, require_serving
from raftkv.backup.archive import no_progress
from raftkv.backup.download import read_state
from raftkv.backup.manifest import Source
from raftkv.client.url import DATABASES, LONGEST_TIMEOUT_S
from raftkv.errors import ReplyError, Unavailable
from raftkv.slots import HOME_SLOT, SLOTS
from raftkv_cli.config.server_option import open_client, server_option
from raftkv_cli.config.value_types import Seconds
from raftkv_cli.data.checked_file import CheckedFile
from raftkv_cli.data.database_loader import DatabaseLoader
from raftkv_cli.data.destination import Destination
from raftkv_cli.data.formats import FORMATS, read_items
from raftkv_cli.data.input_file import STANDARD_STREAM, open_input
from raftkv_cli.data.json_lines import MARKER, VERSION, to_line
from raftkv_cli.data.leftovers import LEFTOVER_ADVICE, count_keys
from raftkv_cli.data.libraries import import_libraries, omitted_libraries
from raftkv_cli.data.output_file import open_output
from raftkv_cli.data.rdb_file import is_rdb_file
from raftkv_cli.data.records import BadFile, Note
from raftkv_cli.data.report import Report, counted_keys, explain_stop, print_notes, print_summary
from raftkv_cli.data.resp_export import RespExport
from raftkv_cli.data.snapshot import Snapshot, records_of
from raftkv_cli.output import json_option, print_json, print_line
from raftkv_cli.progress import interrupt_on_sigterm, progress_bar

_PROGRESS_KEYS: Final = 1000
_PRINTED_PROBLEMS: Final = 20
_BATCHES_IN_FLIGHT: Final = 3
"""The nodes apply one batch while they sync the next, and this process encodes the third."""

_db_option = partial(click.option, "--db", type=click.IntRange(0, DATABASES - 1), metavar="N")
_timeout_option = partial(
    click.option, "--timeout", type=Seconds(0, LONGEST_TIMEOUT_S, min_open=True), show_default=True, metavar="SECONDS"
)


@click.command()
@click.argument("file", type=click.Path(dir_okay=False, allow_dash=True), default=STANDARD_STREAM)
@click.option(
    "--format",
    "form",
    type=click.Choice(["jsonl", "resp"], case_sensitive=False),
    default="jsonl",
    show_default=True,
    help="JSON Lines for `raftkv import`, or commands for `redis-cli --pipe`.",
)
@click.option("--replace", is_flag=True, help="Overwrite FILE if it exists.")
@_db_option(help="Export only this database.  [default: all, and the registry]")
@click.option("--allow-stale", is_flag=True, help="Export even without a quorum. Acknowledged writes may be missing.")
@click.option("--without", multiple=True, metavar="GROUP", help="Leave out a group that is lost. Repeatable.")
@_timeout_option(default=15.0, help="How long to wait for a leader, or for a silent node.")
@server_option
def export(
    file: str,
    form: str,
    replace: bool,
    db: int | None,
    allow_stale: bool,
    without: tuple[str, ...],
    timeout: float,
    admin: Admin,
) -> None:
    """Write all keys to FILE or standard output.

    The export shows one moment, with every write that was acknowledged before the command started. `raftkv import`
    reads its JSON Lines. It has no users, tasks, locks or leased registry keys; `raftkv backup` copies a whole cluster.
    The export of a sharded cluster has all groups, each at its own moment.

    `raftkv export --format resp | redis-cli --pipe` loads the keys into Redis, and replaces those of the same names.
    """
    only_db = db if db is not None else admin.settings.db or None
    snapshots: list[Snapshot] = []
    is_sharded = False
    slots = range(HOME_SLOT, HOME_SLOT + 1) if only_db else range(SLOTS)
    if without:
        admin, without = _leave_out(admin, without, slots)

    def copy(nodes: Admin, check: Check) -> Source:
        def fill(source: Source, pages: Iterator[bytes]) -> Source:
            nonlocal is_sharded
            is_sharded |= source.shards is not None
            check(source)
            snapshots[-1].fill(source, pages, progress)
            return source

        snapshots.append(Snapshot(spools.enter_context(tempfile.TemporaryFile())))  # noqa: SIM115
        with progress_bar("reading") as progress:
            return read_state(
                list(nodes.resolved_addresses()),
                lambda address: admin.open_connection(address, timeout_s=timeout),
                fill,
                timeout_s=timeout,
                allow_stale=allow_stale,
                what="export",
            )

    with interrupt_on_sigterm(), open_output(file, form, replace) as output, ExitStack() as spools:
        if form == "resp" and output.isatty():
            raise click.UsageError("--format resp is binary; name a FILE, or pipe it into `redis-cli --pipe`")
        try:
            copy_groups(admin, copy, slots, without)
        except Unavailable as error:
            hint = ". Nothing was exported; --without GROUP exports the other groups" if is_sharded else ""
            raise Unavailable(f"{error}{hint}") from error
        with nullcontext(no_progress) if output.isatty() else progress_bar("exporting") as progress:
            count, warnings = _write_export(output, form, snapshots, only_db, progress)
    for warning in warnings:
        print_line(f"warning: {warning}", err=True)
    if file != STANDARD_STREAM:
        print_line(f"exported {counted_keys(count)} to {file}", err=True)


def _leave_out(admin: Admin, names: tuple[str, ...], slots: range) -> tuple[Admin, tuple[str, ...]]:
    """Say what an export without the groups `names` lacks. Return the nodes to begin with, and the exact names."""
    groups = require_groups(admin)
    omitted = {group.name: group for group in (group_named(groups, name) for name in names)}
    if not (others := [group for group in groups if group.name not in omitted and group.owns_any(slots)]):
        raise click.UsageError("--without leaves nothing to export")
    for group in omitted.values():
        print_line(f"warning: the export lacks {group.title}", err=True)
    return at_group(admin, others[0]), tuple(omitted)


def _write_export(
    output: IO[bytes], form: str, snapshots: list[Snapshot], db: int | None, progress: Callable[[int, int], None]
) -> tuple[int, list[str]]:
    """Write an export in the format `form`. Return the number of keys, and the warnings about them."""
    count, total = 0, sum(snapshot.estimated_keys() for snapshot in snapshots)
    warnings: list[str] = []

    def count_key() -> None:
        nonlocal count
        count += 1
        if count % _PROGRESS_KEYS == 0:
            progress(count, max(count, total))

    if form == "resp":
        commands = RespExport(snapshots, db)
        commands.write(output, count_key)
        warnings += commands.warnings()
    else:
        _write_lines(output, snapshots, db, count_key)
    if form != "resp" or db is not None:
        warnings += omitted_libraries(snapshots)
    output.flush()
    progress(count, count)
    return count, warnings


def _write_lines(output: IO[bytes], snapshots: list[Snapshot], db: int | None, count_key: Callable[[], None]) -> None:
    encode, is_terminal = msgspec.json.Encoder().encode, output.isatty()

    def write(line: object) -> None:
        if is_terminal:
            print_json(line, one_line=True)
        else:
            output.write(encode(line) + b"\n")

    write({MARKER: "begin", "version": VERSION})
    for record in chain.from_iterable(records_of(snapshot, db) for snapshot in snapshots):
        write(to_line(record))
        if not record.more:
            count_key()
    write({MARKER: "end"})


@click.command(name="file")
@click.argument("file", type=click.Path(allow_dash=True))
@click.option("--replace", is_flag=True, help="Overwrite keys that exist in the cluster, instead of reporting them.")
@_db_option(help="Import a file with one database into this one.  [default: the file's, or 0]")
@click.option("--registry", is_flag=True, help="Import the keys into the registry.")
@click.option(
    "--format",
    "form",
    type=click.Choice(FORMATS, case_sensitive=False),
    help="The format of FILE.  [default: recognized from its content]",
)
@_timeout_option(default=60.0, help="How long the cluster may take for one batch.")
@server_option
@json_option
def file_command(
    file: str,
    replace: bool,
    db: int | None,
    registry: bool,
    form: str | None,
    timeout: float,
    admin: Admin,
    as_json: bool,
) -> None:
    """Import the keys in FILE; the word `file` is optional.

    FILE is the output of `raftkv export`, `consul kv export` or `etcdctl get -w json`, a JSON object of keys and
    values, or an RDB file. It may be compressed with gzip, bzip2 or xz. - is standard input. The whole file is checked
    first, and an invalid one changes nothing.

    Keys that exist are kept unless --replace is given. Those that differ from FILE are listed on standard error, and
    the exit code is then 1.
    """
    if registry and db is not None:
        raise click.UsageError("the registry belongs to no database, so --registry takes no --db")
    import_file(file, form, admin, db=db, replace=replace, timeout_s=timeout, as_json=as_json, to_registry=registry)


def import_file(
    name: str,
    form: str | None,
    admin: Admin,
    *,
    db: int | None,
    replace: bool,
    timeout_s: float,
    as_json: bool,
    to_registry: bool = False,
) -> NoReturn:
    """Check and import the file `name`, print the summary, and exit."""
    with interrupt_on_sigterm(), tempfile.TemporaryFile() as spool:
        target = db if db is not None else admin.settings.db or None
        checked = CheckedFile(spool, target, to_registry=to_registry)
        is_rdb = _check_file(name, form, checked)
        with open_client(admin, None) as client:  # fails early, with the usual hints
            [pong] = Destination(client).pipeline([("PING",)])
            if isinstance(pong, ReplyError) and pong.code == "NOAUTH":
                raise pong
        if not (target or to_registry):
            require_serving(find_groups(admin), "nothing was imported")
        databases = range(DATABASES) if target is None else [target]
        may_have_leftovers = is_rdb and not to_registry and count_keys(admin, databases, timeout_s) > 0
        with progress_bar("importing") as progress:
            report = Report(checked.keys, progress, _PRINTED_PROBLEMS)
            _report_remarks(checked, report)
            import_libraries(checked.libraries, admin, timeout_s, report, replace=replace)
            _load(checked, report, admin, timeout_s, replace)
        if may_have_leftovers and count_keys(admin, databases, timeout_s) > checked.keys - report.summary.vanished:
            print_notes([f"a database has keys that the file lacks; {LEFTOVER_ADVICE}"])
    print_summary(report.summary, as_json, vanished="had expired")
    sys.exit(1 if report.summary.problems else 0)


def _check_file(name: str, form: str | None, checked: CheckedFile) -> bool:
    """Fill `checked` from the file `name`, and return whether that is an RDB file."""
    try:
        with open_input(name) as file, progress_bar("checking") as progress:
            size = file.seek(0, os.SEEK_END)
            checked.fill(read_items(file, form), lambda: progress(file.tell(), size))
            progress(size, size)
            return is_rdb_file(file)
    except BadFile as error:
        shown = "standard input" if name == STANDARD_STREAM else name
        raise click.ClickException(f"nothing was imported from {shown}: {error.message}") from error


def _report_remarks(checked: CheckedFile, report: Report) -> None:
    for remark in checked.remarks:
        if isinstance(remark, Note):
            print(f"note: {remark.text}", file=sys.stderr)
        elif remark.key is None:
            report.problem(remark.reason)
        else:
            report.failed(remark.key, remark.reason, remark.db)


def _load(checked: CheckedFile, report: Report, admin: Admin, timeout_s: float, replace: bool) -> None:
    databases: dict[int, DatabaseLoader] = {}
    running: deque[Future[None]] = deque()
    batches = checked.batches()
    with explain_stop(report.summary), ExitStack() as stack, ThreadPoolExecutor(_BATCHES_IN_FLIGHT) as threads:
        for batch in batches:
            db = batch[0].db
            if db not in databases:
                client = stack.enter_context(admin.client(db=db, timeout_s=timeout_s))
                databases[db] = DatabaseLoader(client, db, report, replace=replace)
            if len(running) == _BATCHES_IN_FLIGHT:
                running.popleft().result()
            if batch[0].more:
                databases[db].write_parts(batch[0], batches)
            else:
                running.append(threads.submit(databases[db].write, batch))
        for write in running:
            write.result()
        for database in databases.values():
            database.finish()
