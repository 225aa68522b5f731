"""How an operation reports to its user while it runs. Its result is a return value or an error."""

import shlex
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from enum import Enum
from pathlib import Path
from typing import Final

Progress = Callable[[int, int], None]
"""Takes the amount of work that is done, and the total."""


class Hint(Enum):
    """An advised command that contacts the cluster: its first words, and the options that it inherits."""

    STATUS = "status", ()
    DOCTOR = "doctor", ()
    SHELL = "shell", ("db",)
    HISTORY = "history", ("group", "db")
    REWIND = "rewind", ()
    RESUME_REWIND = "rewind --resume", ()
    BACKUP_CREATE = "backup create", ()
    EXPORT = "export", ("db",)
    IMPORT = "import", ("db",)
    IMPORT_REDIS = "import redis", ("db",)
    DELETE_REGISTRY_KEY = "del --registry", ()
    REMOVE_DIRECTORY = "fs rm -r", ()
    MEMBER_LIST = "member list", ("group",)
    MEMBER_DEMOTE = "member demote", ("group",)
    MEMBER_REMOVE = "member remove", ("group",)
    MEMBER_REPLACE = "member replace", ("group",)
    SHARD_ENABLE = "shard enable", ()
    SHARD_DISABLE = "shard disable", ()
    SHARD_LIST = "shard list", ()
    SHARD_RESUME = "shard resume", ()
    SHARD_RECREATE = "shard recreate", ()


class Reporter:
    """Discards all messages. A user interface overrides the methods; a text may contain users' control characters."""

    def step(self, text: str) -> None:
        """Report a step of the operation, as part of its regular output."""

    def notice(self, text: str) -> None:
        """Report something apart from the regular output."""

    def remark(self, text: str) -> None:
        """Like `notice`, while `progress` is being shown."""

    def note(self, *texts: str) -> None:
        """Give notice of things that are no failure."""
        for text in texts:
            self.notice(f"note: {text}")

    def warn(self, text: str) -> None:
        """Give notice of something that may do harm."""
        self.notice(f"warning: {text}")

    def progress(self, action: str) -> AbstractContextManager[Progress]:
        """Show the progress of `action` during a block."""
        return nullcontext(lambda done, total: None)

    def hint(self, hint: Hint, *arguments: str | Path, group: str | None = None, url_db: int | None = None) -> str:
        """Return the command line for `hint`. `url_db` selects the database of a command that has no --db."""
        command, _ = hint.value
        options = [] if group is None else ["--group", group]
        return shlex.join(["raftkv", *command.split(), *map(str, arguments), *options])

    def connection_options(self) -> str:
        """Return the options with which a command line reaches the cluster. They include no password."""
        return ""


SILENT: Final = Reporter()
