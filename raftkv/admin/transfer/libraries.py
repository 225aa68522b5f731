"""Libraries of functions in imports and exports. They belong to no database, and each group has its own."""

from collections.abc import Sequence
from typing import Any

from raftkv.admin.cluster import Admin
from raftkv.admin.transfer.destination import EXISTS, KEY_ERRORS
from raftkv.admin.transfer.report import Report, key_name
from raftkv.admin.transfer.snapshot import Snapshot, keyspace_of
from raftkv.client import Client
from raftkv.client.command import write
from raftkv.client.replies import as_is
from raftkv.errors import RaftkvError
from raftkv.kv.replies import CommandError
from raftkv.kv.stored_scripts import libraries
from raftkv.kv.stored_scripts.library_format import library_name


def sources_by_name(listing: Sequence[Any]) -> dict[bytes, bytes]:
    """Return the libraries in a reply to FUNCTION LIST WITHCODE, in either version of RESP."""
    maps = (one if isinstance(one, dict) else dict(zip(one[::2], one[1::2], strict=True)) for one in listing)
    return {one[b"library_name"]: one[b"library_code"] for one in maps}


def import_libraries(
    sources: Sequence[bytes], admin: Admin, timeout_s: float, report: Report, *, replace: bool
) -> None:
    """Load `sources` into every group. What fails is only reported, so that the keys are still imported."""
    wanted, failed = {}, {}
    for source in sources:
        try:
            wanted[library_name(source)] = source
        except CommandError as error:
            failed[source.partition(b"\n")[0].rpartition(b"=")[2].strip()] = error.failure.message
    if wanted:
        try:
            with admin.client(db=0, timeout_s=timeout_s) as client:
                for group in client.groups().values():
                    failed |= _load(group, wanted, replace)
        except RaftkvError as error:
            failed |= dict.fromkeys(wanted, str(error))
    for name, reason in failed.items():
        report.problem(f'the function library "{key_name(name)}" was not copied: {reason}')
    if copied := sorted(wanted.keys() - failed.keys()):
        admin.reporter.note(f"imported function libraries: {key_name(b', '.join(copied))}")


def _load(group: Client[bytes], wanted: dict[bytes, bytes], replace: bool) -> dict[bytes, str]:
    """Load the libraries that `group` lacks. Return the names of those that failed, with the reasons."""
    found = sources_by_name(group.execute("FUNCTION", "LIST", "WITHCODE"))
    missing = [name for name, source in wanted.items() if found.get(name) != source]
    options = (b"REPLACE",) if replace else ()
    while True:
        failed = {}
        for name in missing:
            try:
                group.run(write(as_is, b"FUNCTION", b"LOAD", *options, wanted[name]))
            except KEY_ERRORS as error:
                failed[name] = EXISTS if name in found and not replace else str(error)
        if not replace or len(failed) == len(missing):
            return failed
        missing = list(failed)  # a replacement may have freed the name of a function


def exported_libraries(snapshots: Sequence[Snapshot]) -> tuple[dict[bytes, bytes], list[str]]:
    """Return the sources of all groups' libraries by name, and warnings about those that conflict."""
    sources: dict[bytes, bytes] = {}
    functions: set[bytes] = set()
    conflicts: set[bytes] = set()
    for keys in map(keyspace_of, snapshots):
        for library in libraries.stored(keys):
            source = libraries.source_of(keys, library.sha)
            names = {function.name.lower() for function in library.functions}
            if library.name not in sources and functions.isdisjoint(names):
                sources[library.name] = source
                functions |= names
            elif sources.get(library.name) != source:
                conflicts.add(library.name)
    return sources, [
        f"one group's function library \"{key_name(name)}\" conflicts with another group's, and is left out"
        for name in sorted(conflicts)
    ]


def omitted_libraries(snapshots: Sequence[Snapshot]) -> list[str]:
    """Return the warning for an export that has no libraries, if the cluster has some."""
    names = {library.name for snapshot in snapshots for library in libraries.stored(keyspace_of(snapshot))}
    warning = f"the export leaves out the function libraries ({len(names):,}); --format resp of all databases has them"
    return [warning] if names else []
