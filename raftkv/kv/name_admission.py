"""Finds the requests whose keys, fields or members are too long for the machine versions before 5.

Parsing applies only the limits of the newest version. So a node checks clients' requests here until the cluster has
reached version 5, and so does the leader for the calls of a script.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from raftkv.kv.acl.targets import keys_in, wrapped_in
from raftkv.kv.commands.table import find_subcommand, spec_of
from raftkv.kv.replies import CommandError, Failure
from raftkv.kv.versions import v4_names

_MAX_DEPTH: Final = 2
"""RAFTKV.ONCE may wrap a transaction. Deeper nesting does not parse."""


def long_name_refusal(request: Sequence[bytes]) -> Failure | None:
    """Return the error if `request`, or one that it wraps, has a name that is too long for version 4; else None."""
    if max(map(len, request)) <= v4_names.MAX_NAME_BYTES:
        return None
    try:
        _check_names(request, _MAX_DEPTH)
    except CommandError as error:
        return Failure("ERR", f"{error.failure.message}, the limit until the cluster is at machine version 5")
    return None


def _check_names(request: Sequence[bytes], depth: int) -> None:
    try:
        spec = spec_of(request)
    except CommandError:  # parsing reports it
        return
    inner = find_subcommand(spec, request[1]) if spec.subcommands and len(request) > 1 else None
    v4_names.check_keys(key.start for key in keys_in(spec, inner or spec, request, b"", None))
    v4_names.check_stored_names(spec.name, request)
    for member in wrapped_in(spec, request) if depth else ():
        if member:
            _check_names(member, depth - 1)
