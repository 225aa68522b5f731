"""Copies the keys and libraries of a source once, without following its changes."""

from contextlib import suppress

from raftkv.admin.cluster import Admin
from raftkv.admin.redis_import.copier import Copier
from raftkv.admin.redis_import.notes import (
    disconnection,
    leftover_notes,
    notes_after,
    notes_before,
    read_info,
    writes_since,
)
from raftkv.admin.redis_import.source import Source
from raftkv.admin.reporter import Reporter
from raftkv.admin.transfer.database_loader import DatabaseLoader
from raftkv.admin.transfer.destination import Destination, check_own_databases
from raftkv.admin.transfer.libraries import import_libraries
from raftkv.admin.transfer.report import Report, Summary, counted_keys, explain_stop
from raftkv.client.url import DATABASES
from raftkv.errors import RaftkvError


class PlainImport:
    """Copies the database `only` into `target`, or by default each into that of the same number.

    Creating it examines both sides, and notes what may make the copy wrong. Only `copy` writes.
    """

    def __init__(self, source: Source, admin: Admin, only: int | None, target: int | None, timeout_s: float) -> None:
        self._source = source
        self._admin = admin
        self._target = target
        self._timeout_s = timeout_s
        self._databases = _choose_databases(source, only, admin.reporter)
        if target is None:
            check_own_databases(admin.servers, self._databases)
        self._is_whole = only is None
        self._info = read_info(source)
        admin.reporter.note(*notes_before(self._info))
        _note_leftovers(source, admin, only, target, timeout_s)

    def copy(self, *, replace: bool) -> Summary:
        """Make the copy. Raises `ImportStopped` if that ends halfway."""
        source, reporter = self._source, self._admin.reporter
        with reporter.progress("importing") as progress:
            report = Report(reporter, sum(self._databases.values()), progress)
            _report_other_content(source, report)
            if reason := disconnection(self._info):
                report.problem(reason)
            libraries = source.libraries(source.optional("FUNCTION", "LIST") or ())
            import_libraries([*libraries.values()], self._admin, self._timeout_s, report, replace=replace)
            for number in self._databases:
                self._copy_database(number, report, replace)
            self._report_changes(report)
        return report.summary

    def _report_changes(self, report: Report) -> None:
        """Report what the copy may lack, because the source has changed meanwhile or has denied a command."""
        source, before, note = self._source, self._info, self._admin.reporter.note
        with suppress(RaftkvError):
            now = read_info(source)
            note(*notes_after(now, before))
            if reason := writes_since(source, now, before):
                # The counts include the writes to other databases, and on a replica the deletions of expired keys.
                (report.problem if self._is_whole and now["role"] != "slave" else note)(reason)
        note(*source.denials.take_notes())

    def _copy_database(self, number: int, report: Report, replace: bool) -> None:
        into = number if self._target is None else self._target
        if into >= DATABASES:
            keys = self._databases[number]
            report.summary.failed += keys
            hint = f"raftkv has databases 0 to {DATABASES - 1}; end URL with /{number}, and choose one with --db"
            report.problem(f"{counted_keys(keys)} not copied: {hint}", number)
            return
        report.database = number
        with explain_stop(report.summary), self._admin.client(db=into, timeout_s=self._timeout_s) as client:
            if number:
                self._source.call("SELECT", number)
            files = DatabaseLoader(client, into, report, replace=replace)
            Copier(self._source, Destination(client), report, files, replace=replace).run()


def _choose_databases(source: Source, only: int | None, reporter: Reporter) -> dict[int, int]:
    """Return the number of keys in each database to copy, in ascending order."""
    found = dict(sorted(source.databases().items()))
    if only is None:
        return found
    if others := ", ".join(str(number) for number in found if number != only):
        reporter.note(f"URL names database {only}, so these other databases are not copied: {others}")
    if only:
        source.call("SELECT", only)  # fails if there is no such database
    return {only: found.get(only, 0)}


def _note_leftovers(source: Source, admin: Admin, only: int | None, target: int | None, timeout_s: float) -> None:
    with suppress(RaftkvError):  # an unavailable cluster must not cost a timeout for each database
        for number in range(DATABASES) if only is None else [only]:
            into = number if target is None else target
            if into < DATABASES:
                with admin.client(db=into, timeout_s=timeout_s) as client:
                    admin.reporter.note(*leftover_notes(source, number, client, into))


def _report_other_content(source: Source, report: Report) -> None:
    """Report what the source has beyond the keys that SCAN lists."""
    if b"cluster_enabled:1" in (source.optional("INFO", "cluster") or b""):
        report.problem("the source is one node of a Redis Cluster, and has only some keys; import each primary")
