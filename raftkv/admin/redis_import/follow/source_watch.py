"""Notes the signs that an equal copy may still lack data: evictions, a failover, and a source that accepts writes."""

from collections.abc import Iterator
from typing import Final

from raftkv.admin.redis_import.notes import eviction_note
from raftkv.admin.redis_import.server_info import ServerInfo
from raftkv.admin.redis_import.source import Source

_FAILOVER: Final = "if a failover has promoted a replica, the cluster lacks the writes made there"


class SourceWatch:
    """Compares the source's INFO with earlier ones, also across lost connections."""

    def __init__(self) -> None:
        self._info: ServerInfo | None = None
        self._evicted = 0
        self._most_replicas = 0

    def observe(self, info: ServerInfo) -> list[str]:
        """Return the notes about what has happened since the last call. Only the first evictions get one."""
        before, self._info = self._info or info, info
        notes = []
        evicted = info.growth("evicted_keys", before)
        if evicted and not self._evicted:
            notes.append(eviction_note(evicted))
        self._evicted += evicted
        replicas = info.number("connected_slaves")
        if replicas < before.number("connected_slaves"):
            notes.append(f"the source has just lost a replica; {_FAILOVER}")
        self._most_replicas = max(self._most_replicas, replicas)
        return notes

    def cutover_notes(self, source: Source, info: ServerInfo) -> Iterator[str]:
        """Yield what the user should check before the programs start on the cluster."""
        self.observe(info)
        if self._evicted:
            yield eviction_note(self._evicted)
        if info.number("connected_slaves") < self._most_replicas:
            yield f"the source has lost a replica during the move; {_FAILOVER}"
        elif not self._most_replicas and info.number("repl_backlog_active"):
            yield f"the source has a replication backlog but no replica, so it may have lost one; {_FAILOVER}"
        yield from _write_notes(source, info)


def _write_notes(source: Source, info: ServerInfo) -> Iterator[str]:
    good_replicas = info["min_slaves_good_slaves"]  # present only while writes need replicas
    if good_replicas == "0":
        return
    if good_replicas:
        setting = source.optional("CONFIG", "GET", "min-replicas-to-write")
        if not setting:
            yield "the source denies CONFIG GET, so the check that it refuses writes was skipped"
            return
        if int(setting[1]) > info.number("min_slaves_good_slaves"):
            return
    yield (
        "the source still accepts writes, and later ones are not copied; "
        "`CONFIG SET min-replicas-to-write 99` makes it refuse them. Without CONFIG, add `-@write` to the rules of "
        "its users; this check cannot see that"
    )
