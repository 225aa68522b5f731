"""What a node accepts from clients, and puts into the log for them, at each machine version.

A request chooses its rules by the version that its node has applied. They are apart from `kv.versions.rules`, because
they know the commands, which depend on those rules. A command that is newer than the cluster needs no rule here: it
declares its `since_version`.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from raftkv.kv.command import Command
from raftkv.kv.commands.functions import without_libraries
from raftkv.kv.commands.notifications import SetNotifications
from raftkv.kv.name_admission import long_name_refusal
from raftkv.kv.replies import Failure
from raftkv.kv.scripts import v1_scripts
from raftkv.kv.versions import v1_sizes

_UNLIMITED: Final = 1 << 62


class RequestRules:
    """The rules of the newest version: requests are logged as they are parsed, and only the settings limit them."""

    max_entry_bytes = _UNLIMITED
    """Lowers the setting of that name, as does `max_arguments`."""
    max_arguments = _UNLIMITED
    logs_local_commands = False
    """A local command inside MULTI counts towards the size of the transaction."""

    def rewritten(self, command: Command) -> Command:
        """Return what this version executes for `command`.

        Raises:
            CommandError: the request is invalid at this version.
        """
        return command

    def request_refusal(self, request: Sequence[bytes]) -> Failure | None:
        """Return the error for a request that is too large for this version, or None."""
        return None

    def transaction_refusal(self, size: int, sets: int) -> Failure | None:
        """Return the error if a transaction of `size` bytes that costs `sets` SETs is too large, or None."""
        return None

    def is_ignored(self, command: Command) -> bool:
        """Return whether `command` succeeds without an entry, although this version does not know it."""
        return False


class Version6Requests(RequestRules):
    """The rules of releases 0.5.0 and 0.6.0, which have no functions."""

    def rewritten(self, command: Command) -> Command:
        return without_libraries(command)


class Version4Requests(Version6Requests):
    """The rules of releases 0.2.0 to 0.4.0, which have a lower limit on keys, fields and members."""

    def request_refusal(self, request: Sequence[bytes]) -> Failure | None:
        return long_name_refusal(request)


class Version1Requests(Version4Requests):
    """The rules of release 0.1.0, which has lower limits, no Lua and no keyspace notifications."""

    max_entry_bytes = v1_sizes.MAX_ENTRY_BYTES
    max_arguments = v1_sizes.MAX_ARGUMENTS
    logs_local_commands = True

    def rewritten(self, command: Command) -> Command:
        return v1_scripts.for_version_1(super().rewritten(command))

    def request_refusal(self, request: Sequence[bytes]) -> Failure | None:
        return v1_sizes.request_refusal(request) or super().request_refusal(request)

    def transaction_refusal(self, size: int, sets: int) -> Failure | None:
        return v1_sizes.transaction_refusal(size, sets)

    def is_ignored(self, command: Command) -> bool:
        return command == SetNotifications("")


REQUEST_RULES: Final[dict[int, RequestRules]] = {
    1: Version1Requests(),
    2: Version4Requests(),
    3: Version4Requests(),
    4: Version4Requests(),
    5: Version6Requests(),
    6: Version6Requests(),
    7: RequestRules(),
    8: RequestRules(),
}
"""The rules of each machine version."""
