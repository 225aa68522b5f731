"""Completes the line of descent of a recovered or restored cluster, from the location itself, before its first upload.

The operator's command has given up what the earlier epochs wrote until then. Anything later is a fork.

Invariants:

- How far a log reaches is read from the location, and never taken from the node. So its uncommitted entries hide nothing.
- That is recorded once, in the header. Later growth is a fork, whatever any clock says.
- Clocks can only withhold an adoption: a log with a write after the command stays an end.
- What a restore has recorded of a log stands. A separately created cluster is never adopted.
"""

from msgspec.structs import replace

from raftkv.backup.continuous.catalog import Catalog
from raftkv.backup.continuous.header import Header, log_name
from raftkv.backup.continuous.log import Log
from raftkv.backup.full.manifest import Source
from raftkv.backup.full.retention import SUPERSEDED_GRACE_MS


def adopt(catalog: Catalog, header: Header, begun_ms: int) -> Header:
    """Return `header` with the logs that the command at the Unix time `begun_ms` has superseded. Raises `BackupError`."""
    own, known = header.source, {one.log for one in header.ancestors}
    ended = {
        log.name: last_ms
        for log in catalog.ends_by_headers()
        if log.name not in known and _is_other_epoch(log, own)
        if (last_ms := log.ended_ms()) is not None and last_ms <= begun_ms
    }
    logs = [catalog.logs[name] for name in sorted(ended, key=ended.__getitem__, reverse=True)]
    line = header.ancestors
    if logs and not (line and line[0].log in catalog.logs):
        parent, logs = logs[0], logs[1:]
        found, *earlier = catalog.line_of(parent)
        first = max(1, min(own.index, found.index + 1))
        line = replace(parent.reach(), fence=found.fence, restored_us=first, restored_ms=begun_ms), *earlier
    ancestors = *line, *(log.reach() for log in logs)
    held_until_ms = begun_ms + SUPERSEDED_GRACE_MS
    return replace(header, ancestors=tuple(replace(one, held_until_ms=held_until_ms) for one in ancestors))


def _is_other_epoch(log: Log, own: Source) -> bool:
    is_heir = any(one.log == log_name(own) for one in log.ancestors)
    return log.source is not None and log.source.is_other_epoch_of(own) and not is_heir
