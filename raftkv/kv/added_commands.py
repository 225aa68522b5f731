"""The commands that each machine version added, and what the release before it answered to them.

Programs detect features with COMMAND, or by trying a command and matching the error. To them, a cluster that is held at
an older version must look like the release of that version. Whether a command may enter the log is decided by its
`since_version`, not here. Commands that need nothing new from the log work at every version, and are not listed.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from raftkv.kv.arguments import printable
from raftkv.kv.commands.table import find_spec, unknown_command_text, unknown_subcommand_text
from raftkv.kv.types.stream import NOT_AN_ID

_ADDED: Final = {
    2: """eval_ro evalsha_ro acl|deluser acl|setuser raftkv.hcas raftkv.htrack raftkv.hwatch
        raftkv.lease.grant raftkv.lease.renew raftkv.lease.revoke raftkv.lease.ttl
        raftkv.lock.acquire raftkv.lock.check raftkv.lock.holders raftkv.lock.observe raftkv.lock.release
        raftkv.lock.wait raftkv.registry.delete raftkv.registry.history raftkv.registry.put raftkv.registry.range
        raftkv.registry.txn raftkv.registry.watch raftkv.task.bclaim raftkv.task.cancel raftkv.task.check
        raftkv.task.claim raftkv.task.complete raftkv.task.counts raftkv.task.enqueue raftkv.task.fail raftkv.task.held
        raftkv.task.list raftkv.task.release raftkv.task.retry raftkv.task.show raftkv.task.wait""",
    3: """geoadd geodist geohash geopos georadius georadius_ro georadiusbymember georadiusbymember_ro geosearch
        geosearchstore raftkv.registry.stream raftkv.task.btake raftkv.task.declare raftkv.task.delete
        raftkv.task.postpone raftkv.task.serve raftkv.task.take""",
    4: "raftkv.task.backlog",
    7: "fcall fcall_ro function|dump function|restore hgetdel hgetex hsetex msetex",
    8: "raftkv.expect",
}

ADDED_IN: Final = {name: version for version, names in _ADDED.items() for name in names.split()}
"""The machine version that a command or a `command|subcommand` needs, whatever its arguments."""

_NO_GEO: Final = "geospatial commands are not supported; use a sorted set with geohashes as scores"
_NO_FUNCTIONS: Final = "functions are not supported; run the code as a script with EVAL"

_NEW_OPTIONS: Final = {
    "function|load": (7, _NO_FUNCTIONS),
    "xread": (7, NOT_AN_ID),
    "hscan": (2, "syntax error"),
    "zrank": (2, "wrong number of arguments for 'zrank' command"),
    "zrevrank": (2, "wrong number of arguments for 'zrevrank' command"),
}
"""Commands that a version extended, with the earlier error for their new form."""


def full_name(request: Sequence[bytes]) -> str:
    """Return the name of a request in the form of `ADDED_IN`; empty for an unknown command."""
    spec = find_spec(request[0])
    if spec is None:
        return ""
    if spec.subcommands and len(request) > 1:
        return f"{spec.name}|{printable(request[1][:32].lower())}"
    return spec.name


def too_new_text(earlier: str | None, needed: int, version: int) -> str:
    """Return the error for a command that needs machine version `needed`. It begins with the `earlier` one."""
    text = f"this command needs machine version {needed} and the cluster is at version {version}"
    return text if earlier is None else f"{earlier}; {text}"


def earlier_error(request: Sequence[bytes], version: int) -> str | None:
    """Return what the release of `version` answered to a request that is too new for it, if programs may match that."""
    name = full_name(request)
    if name.startswith("raftkv."):  # raftkv's clients would conclude that the server has no sessions
        return None
    if name in _NEW_OPTIONS:
        added, error = _NEW_OPTIONS[name]
        return error if added > version else None
    if ADDED_IN.get(name, version) <= version:
        return None
    if "|" in name:
        return unknown_subcommand_text(name.partition("|")[0], request[1])
    if name in ("fcall", "fcall_ro"):
        return f"unknown command '{printable(request[0])}': {_NO_FUNCTIONS}"
    if name.startswith("geo"):
        return f"unknown command '{printable(request[0])}': {_NO_GEO}"
    return unknown_command_text(request)
