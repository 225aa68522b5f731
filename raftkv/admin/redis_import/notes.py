"""Finds the reasons why a plain import may give a wrong copy although every key is copied.

None stops the copy, because each can be intended. A check that either side forbids is skipped; see denials.py.
"""

from collections.abc import Iterator

from raftkv.admin.redis_import.server_info import ServerInfo, write_commands
from raftkv.admin.redis_import.source import Source
from raftkv.admin.transfer.leftovers import LEFTOVER_ADVICE, key_pages
from raftkv.admin.transfer.report import counted_keys, key_name
from raftkv.client import Client


def read_info(source: Source) -> ServerInfo:
    """Return what the source says about itself."""
    return ServerInfo(source.optional("INFO", "all") or b"")


def disconnection(info: ServerInfo) -> str | None:
    """Return a problem if the source is a replica without its primary. Its data may then be old, or missing."""
    if info["role"] != "slave" or info["master_link_status"] == "up":
        return None
    return _replica(info, "is not connected to it")


def _replica(info: ServerInfo, state: str) -> str:
    primary = f"{info['master_host']}:{info['master_port']}"
    return f"the source is a replica of {primary} and {state}; import from the primary to get the current data"


def notes_before(info: ServerInfo) -> Iterator[str]:
    """Yield the signs that the source lacks some of the data."""
    if info["master_link_status"] == "up":
        yield _replica(info, "may lag behind it")
    if info["evicted_keys"] not in ("", "0"):
        yield f"the source has evicted {info['evicted_keys']} keys to stay within maxmemory; raftkv evicts none"


def eviction_note(count: int) -> str:
    """Return the note for keys that the source has evicted while it was read."""
    return (
        f"the source has evicted {counted_keys(count)} during the import, and the copy may lack evicted keys; "
        "raise its maxmemory to prevent that"
    )


def notes_after(now: ServerInfo, before: ServerInfo) -> Iterator[str]:
    """Yield a note if the source has evicted keys since it reported `before`."""
    if evicted := now.growth("evicted_keys", before):
        yield eviction_note(evicted)


def writes_since(source: Source, now: ServerInfo, before: ServerInfo) -> str | None:
    """Describe the writes that the source has run since it reported `before`, if any."""
    if not (commands := now.called_since(before, write_commands(source))):
        return None
    return (
        f"the source ran {', '.join(commands[:5])} during the import, so the copy may lack changes; "
        "stop its writers first, or use --follow"
    )


def leftover_notes(source: Source, number: int, client: Client[bytes], into: int) -> Iterator[str]:
    """Yield a note if the database `into` of `client` has a key that the source's database `number` lacks."""
    for page in key_pages(client):
        if source.optional("SELECT", number) is None and number:
            return
        replies = source.each(b"EXISTS", page)
        source.optional("SELECT", 0)
        if 0 in replies:
            example = key_name(page[replies.index(0)])
            yield f'database {into} has keys that the source lacks, such as "{example}"; {LEFTOVER_ADVICE}'
            return
