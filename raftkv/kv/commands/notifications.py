"""CONFIG SET notify-keyspace-events. It goes through the log, so that it applies to the subscribers of every node."""

from collections.abc import Sequence
from typing import Annotated, ClassVar, Final

from msgspec import Meta

from raftkv.kv.command import Command, Write
from raftkv.kv.commands.declaration import parse_unchanged
from raftkv.kv.notifications.flags import FLAGS_ROW, canonical
from raftkv.kv.notifications.recorder import Recorder
from raftkv.kv.replies import OK, Reply, fail
from raftkv.kv.state.keyspace import Changes

PARAMETER: Final = "notify-keyspace-events"


class SetNotifications(Write, frozen=True, array_like=True, gc=False, tag=407):
    """Stores the canonical `flags`. They apply from the next command on."""

    logged_as: ClassVar[str] = "CONFIG"
    since_version: ClassVar[int] = 2
    per_database: ClassVar[bool] = False
    grows = False

    flags: Annotated[str, Meta(pattern=r"\A[g$lshzxetdnKE]{0,13}\Z")]

    def apply(self, changes: Changes) -> Reply:
        changes.put_row(FLAGS_ROW, self.flags.encode("ascii"))
        if changes.observer is None:
            changes.observer = Recorder("")
        return OK


def parse_flags(data: bytes) -> str:
    """Return the canonical flags for a value of CONFIG SET, or raise `CommandError`."""
    try:
        return canonical(data.decode("latin-1"))
    except ValueError as error:
        fail(f"CONFIG SET failed (possibly related to argument '{PARAMETER}') - {error}")


def parse_config(args: Sequence[bytes]) -> Command:
    """Parse CONFIG. The node answers everything but a SET of this parameter alone."""
    if len(args) == 4 and args[1].lower() == b"set" and args[2].lower() == PARAMETER.encode():
        return SetNotifications(parse_flags(args[3]))
    return parse_unchanged(args)
