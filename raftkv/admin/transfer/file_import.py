"""Writes the keys and libraries of a checked file to a cluster."""

from collections import deque
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack
from typing import Final

from raftkv.admin.cluster import Admin
from raftkv.admin.shards.groups import find_groups, require_serving
from raftkv.admin.transfer.checked_file import CheckedFile
from raftkv.admin.transfer.database_loader import DatabaseLoader
from raftkv.admin.transfer.destination import check_own_databases
from raftkv.admin.transfer.leftovers import LEFTOVER_ADVICE, count_keys
from raftkv.admin.transfer.libraries import import_libraries
from raftkv.admin.transfer.records import Note
from raftkv.admin.transfer.report import Report, Summary, explain_stop
from raftkv.client.url import DATABASES

_SHOWN_PROBLEMS: Final = 20
_BATCHES_IN_FLIGHT: Final = 3
"""The nodes apply one batch while they sync the next, and this process encodes the third."""


def load_file(admin: Admin, checked: CheckedFile, timeout_s: float, *, is_rdb: bool, replace: bool) -> Summary:
    """Import `checked`, with `timeout_s` for each batch. Raises `ImportStopped` if that ends halfway."""
    target, to_registry = checked.db, checked.to_registry
    if target is None:
        check_own_databases(admin.servers, checked.databases)
    if not (target or to_registry):
        require_serving(find_groups(admin), "nothing was imported")
    databases = range(DATABASES) if target is None else [target]
    may_have_leftovers = is_rdb and not to_registry and count_keys(admin, databases, timeout_s) > 0
    with admin.reporter.progress("importing") as progress:
        report = Report(admin.reporter, checked.keys, progress, _SHOWN_PROBLEMS)
        _report_remarks(checked, report)
        import_libraries(checked.libraries, admin, timeout_s, report, replace=replace)
        _load(checked, report, admin, timeout_s, replace)
    if may_have_leftovers and count_keys(admin, databases, timeout_s) > checked.keys - report.summary.vanished:
        admin.reporter.note(f"a database has keys that the file lacks; {LEFTOVER_ADVICE}")
    return report.summary


def _report_remarks(checked: CheckedFile, report: Report) -> None:
    for remark in checked.remarks:
        if isinstance(remark, Note):
            report.reporter.remark(f"note: {remark.text}")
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
