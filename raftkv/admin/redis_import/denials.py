"""Names what an import skips because the source denies a command."""

from typing import Final

from raftkv.client.command import encode
from raftkv.client.direct import Argument
from raftkv.errors import ReplyError

_LIST_CHECK: Final = "long lists were not checked for changes while they were read"
_SKIPPED: Final = {
    b"COMMAND": "it was not checked for writes during the import",
    b"DUMP": "small collections were copied one at a time, which is slower",
    b"EXEC": _LIST_CHECK,
    b"EXISTS": "the cluster was not checked for keys that the source lacks",
    b"FUNCTION": "its function libraries, if it has any, were not copied",
    b"INFO": "the checks for a replica, other shards, evictions and writes during the import were skipped",
    b"LPOS": "a long list that changes quickly may be rewritten whole",
    b"MEMORY": "collections were not measured, which is slower and may take more of the source's memory",
    b"MULTI": _LIST_CHECK,
    b"PEXPIRETIME": "expiry times were computed from TTLs, and may be slightly late",
    b"SELECT": "only database 0 was read",
    b"TIME": "its clock was not compared with the cluster's",
    b"WATCH": _LIST_CHECK,
}
_SINCE_REDIS_7: Final = (b"FUNCTION", b"PEXPIRETIME")
_NO_SCRIPT: Final = (
    "the source refuses EVAL_RO, so the pages of long lists and streams were not measured, and may take more of its "
    "memory; permit `+eval_ro` on Redis 7.0 or later, or leave as much memory free as the largest key takes"
)
_PASSING_ERRORS: Final = ("ASK", "BUSY", "CLUSTERDOWN", "LOADING", "MASTERDOWN", "MOVED", "TRYAGAIN", "WRONGTYPE")
"""They concern one key or one moment, and a plain read gets them too."""


class Denials:
    """The optional commands that the source has denied, by a user's rules or by renaming them."""

    def __init__(self) -> None:
        self._seen: set[bytes] = set()
        self._notes: list[str] = []
        self.refuses_script = False

    def add(self, command: Argument, error: ReplyError, *, is_redis_7: bool) -> None:
        """Record the reply to `command`, if it is a denial."""
        name = encode(command)
        if name in self._seen or name not in _SKIPPED:
            return
        should_exist = is_redis_7 or name not in _SINCE_REDIS_7
        is_unknown = "unknown command" in str(error).lower()
        if "NOPERM" in str(error) or (is_unknown and should_exist):  # EXEC has the code EXECABORT
            self._seen.add(name)
            self._notes.append(f"the source denies {name.decode()}, so {_SKIPPED[name]}")

    def add_script_error(self, error: ReplyError) -> None:
        """Record that the script which measures a page has failed."""
        if error.code not in _PASSING_ERRORS:
            self.refuses_script = True
            self._notes.append(_NO_SCRIPT)

    def take_notes(self) -> list[str]:
        """Return a note for each command that was first denied since the last call."""
        notes, self._notes = self._notes, []
        return notes
