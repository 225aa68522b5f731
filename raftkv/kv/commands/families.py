"""The list of data commands, which read and change keys, and their decoder.

A *family* is a module that exports `SPECS` (its entries for the command table) and `COMMANDS` (its serializable
classes). To add one, list it below. Commands that wrap other commands, such as transactions, are added in
`kv.commands.table`.
"""

from __future__ import annotations

from typing import Final

import msgspec

from raftkv.errors import ProtocolError
from raftkv.kv.command import Command, Read, Spec, Write
from raftkv.kv.command_codec import decoders_by_version
from raftkv.kv.commands import (
    bitfield,
    bitmaps,
    blocking,
    blocking_sorted_sets,
    consumer_claims,
    consumer_groups,
    dump,
    expiry,
    generic,
    hash_expiry,
    hashes,
    hyperloglog,
    keyspace,
    known_scripts,
    lcs,
    list_search,
    lists,
    lock_scripts,
    object,
    scripting,
    set_algebra,
    sets,
    sort,
    sorted_set_algebra,
    sorted_set_ranges,
    sorted_sets,
    stream_info,
    streams,
    string_counters,
    string_ranges,
    strings,
)
from raftkv.kv.versions import MACHINE_VERSION

SPECS: Final[tuple[Spec, ...]] = (
    *strings.SPECS,
    *string_counters.SPECS,
    *string_ranges.SPECS,
    *bitmaps.SPECS,
    *bitfield.SPECS,
    *hyperloglog.SPECS,
    *lcs.SPECS,
    *generic.SPECS,
    *expiry.SPECS,
    *dump.SPECS,
    *hashes.SPECS,
    *hash_expiry.SPECS,
    *lists.SPECS,
    *list_search.SPECS,
    *blocking.SPECS,
    *sets.SPECS,
    *set_algebra.SPECS,
    *sorted_sets.SPECS,
    *sorted_set_ranges.SPECS,
    *sorted_set_algebra.SPECS,
    *blocking_sorted_sets.SPECS,
    *streams.SPECS,
    *consumer_groups.SPECS,
    *consumer_claims.SPECS,
    *stream_info.SPECS,
    *keyspace.SPECS,
    *sort.SPECS,
    *object.SPECS,
    *scripting.SPECS,
)

COMMANDS: Final[tuple[type[Command], ...]] = (
    *strings.COMMANDS,
    *string_counters.COMMANDS,
    *string_ranges.COMMANDS,
    *bitmaps.COMMANDS,
    *bitfield.COMMANDS,
    *hyperloglog.COMMANDS,
    *lcs.COMMANDS,
    *generic.COMMANDS,
    *expiry.COMMANDS,
    *dump.COMMANDS,
    *hashes.COMMANDS,
    *hash_expiry.COMMANDS,
    *lists.COMMANDS,
    *list_search.COMMANDS,
    *blocking.COMMANDS,
    *sets.COMMANDS,
    *set_algebra.COMMANDS,
    *sorted_sets.COMMANDS,
    *sorted_set_ranges.COMMANDS,
    *sorted_set_algebra.COMMANDS,
    *blocking_sorted_sets.COMMANDS,
    *streams.COMMANDS,
    *consumer_groups.COMMANDS,
    *consumer_claims.COMMANDS,
    *stream_info.COMMANDS,
    *keyspace.COMMANDS,
    *sort.COMMANDS,
    *object.COMMANDS,
    *lock_scripts.COMMANDS,
    *known_scripts.COMMANDS,
)

_decoders: Final = decoders_by_version(COMMANDS)


def decode_members(data: bytes, version: int = MACHINE_VERSION) -> list[Read | Write]:
    """Decode the data commands inside a transaction, as machine `version` knows them.

    Raises:
        ProtocolError: `data` contains anything else.
        RecursionError: `data` is nested deeper than the stack allows. Stack limits differ between processes, so a
            replica must not turn this into a reply.
    """
    try:
        return _decoders[version].decode(data)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise ProtocolError(f"encoded commands cannot be read: {error}") from error
