"""The families of commands that read and change keys, and the bytes of these commands.

A family is a module with `SPECS` (what the table says of each name) and `COMMANDS` (the classes with a codec); to add a family, name it
below. What is made of such commands, like a transaction, is not here.
"""

from __future__ import annotations

from typing import Final

import msgspec

from raftkv.errors import ProtocolError
from raftkv.kv import (
    bit_commands,
    bitfield_commands,
    blocking_commands,
    blocking_sorted_set_commands,
    counter_commands,
    dump_commands,
    expiry_commands,
    hash_commands,
    hash_expiry_commands,
    hyperloglog_commands,
    key_commands,
    lcs_commands,
    list_commands,
    list_search_commands,
    lock_commands,
    object_commands,
    program_scripts,
    range_commands,
    script_commands,
    set_algebra,
    set_commands,
    sort_commands,
    sorted_set_algebra,
    sorted_set_commands,
    sorted_set_ranges,
    space_commands,
    stream_claim_commands,
    stream_commands,
    stream_group_commands,
    stream_info_commands,
    string_commands,
)
from raftkv.kv.command import Command, Read, Spec, Write
from raftkv.kv.command_codec import decoders_by_version
from raftkv.kv.versions import MACHINE_VERSION

SPECS: Final[tuple[Spec, ...]] = (
    *string_commands.SPECS,
    *counter_commands.SPECS,
    *range_commands.SPECS,
    *bit_commands.SPECS,
    *bitfield_commands.SPECS,
    *hyperloglog_commands.SPECS,
    *lcs_commands.SPECS,
    *key_commands.SPECS,
    *expiry_commands.SPECS,
    *dump_commands.SPECS,
    *hash_commands.SPECS,
    *hash_expiry_commands.SPECS,
    *list_commands.SPECS,
    *list_search_commands.SPECS,
    *blocking_commands.SPECS,
    *set_commands.SPECS,
    *set_algebra.SPECS,
    *sorted_set_commands.SPECS,
    *sorted_set_ranges.SPECS,
    *sorted_set_algebra.SPECS,
    *blocking_sorted_set_commands.SPECS,
    *stream_commands.SPECS,
    *stream_group_commands.SPECS,
    *stream_claim_commands.SPECS,
    *stream_info_commands.SPECS,
    *space_commands.SPECS,
    *sort_commands.SPECS,
    *object_commands.SPECS,
    *script_commands.SPECS,
)

COMMANDS: Final[tuple[type[Command], ...]] = (
    *string_commands.COMMANDS,
    *counter_commands.COMMANDS,
    *range_commands.COMMANDS,
    *bit_commands.COMMANDS,
    *bitfield_commands.COMMANDS,
    *hyperloglog_commands.COMMANDS,
    *lcs_commands.COMMANDS,
    *key_commands.COMMANDS,
    *expiry_commands.COMMANDS,
    *dump_commands.COMMANDS,
    *hash_commands.COMMANDS,
    *hash_expiry_commands.COMMANDS,
    *list_commands.COMMANDS,
    *list_search_commands.COMMANDS,
    *blocking_commands.COMMANDS,
    *set_commands.COMMANDS,
    *set_algebra.COMMANDS,
    *sorted_set_commands.COMMANDS,
    *sorted_set_ranges.COMMANDS,
    *sorted_set_algebra.COMMANDS,
    *blocking_sorted_set_commands.COMMANDS,
    *stream_commands.COMMANDS,
    *stream_group_commands.COMMANDS,
    *stream_claim_commands.COMMANDS,
    *stream_info_commands.COMMANDS,
    *space_commands.COMMANDS,
    *sort_commands.COMMANDS,
    *object_commands.COMMANDS,
    *lock_commands.COMMANDS,
    *program_scripts.COMMANDS,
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
