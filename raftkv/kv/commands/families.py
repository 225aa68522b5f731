"""The families of commands that read and change keys, and the bytes of these commands.

A family is a module with `SPECS` (what the table says of each name) and `COMMANDS` (the classes with a codec); to add a family, name it
below. What is made of such commands, like a transaction, is not here.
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
    """The reads and writes in `data`, none of which is made of others, as the machine `version` knows them.

    Raises:
        ProtocolError: there is something else in `data`.
        RecursionError: `data` is nested deeper than the stack allows. How deep that is differs between processes, so a replica must
            not make a reply of it.
    """
    try:
        return _decoders[version].decode(data)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise ProtocolError(f"encoded commands cannot be read: {error}") from error
