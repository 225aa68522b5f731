"""ACL LOG, and the events in the node's log for logins, denied requests, admin commands and changed passwords."""

import re
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from itertools import islice
from typing import Final, Protocol

from msgspec import Struct

from raftkv.kv.acl.redaction import REDACTED, redacted
from raftkv.kv.acl.users import DEFAULT, User
from raftkv.kv.command import ConnectionCommand
from raftkv.kv.commands.table import SPECS, find_subcommand
from raftkv.kv.replies import Failure, Reply
from raftkv.node.router.connection import Connection

_LOG_ENTRIES: Final = 128
_GROUPING_MS: Final = 60_000
_GROUPING_ENTRIES: Final = 10
"""As in Redis, a denial is counted in a like entry among the latest 10 that is less than a minute old."""
_EVENTS_PER_SECOND: Final = 10
"""The limit for each kind of event about refusals, which any client can cause."""
_SHOWN_BYTES: Final = 256
_SHOWN_ARGUMENTS: Final = 32
_PASSWORD: Final = re.compile(rb"(^[#!]|[<>]).*", re.DOTALL)
_QUERIES: Final = frozenset(
    b"get getuser list users len latest history next replicas slaves state".split()
    + b"master masters sentinels get-master-addr-by-name ckquorum myid".split()
)
"""The subcommands of admin commands that change nothing, and that tools poll."""

_PROBES: Final = frozenset((b"client|setinfo", b"cluster|slots", b"command", b"command|info", b"role"))
"""Commands that client libraries try on their own and can do without. Their denial is only in ACL LOG."""

MAY_BE_ADMIN: Final = frozenset(
    spec.name
    for spec in SPECS.values()
    if "admin" in spec.flags or any("admin" in one.flags for one in spec.subcommands)
)


class EventLog(Protocol):
    """The node's log."""

    def info(self, event: str, **fields: object) -> object:
        """Log a normal event."""

    def warning(self, event: str, **fields: object) -> object:
        """Log an event that may need attention."""


class _Entry(Struct):
    what: tuple[bytes, bytes, bytes, bytes]
    """The reason, the context, the object and the user."""
    client: bytes
    at_ms: int
    count: int


def _text(data: bytes) -> str:
    return data[:_SHOWN_BYTES].decode("utf-8", "backslashreplace")


class Audit:
    """The audit trail of one node. `now_ms` is set at each tick."""

    def __init__(self) -> None:
        self.now_ms = 0
        self.events: EventLog | None = None
        self.describe: Callable[[Connection], bytes] = lambda connection: b""
        """Returns a connection's line in CLIENT LIST."""
        self.entries: deque[_Entry] = deque(maxlen=_LOG_ENTRIES)
        self._rates: dict[str, tuple[int, int]] = {}
        """For each kind of event, the current second and how many occurred in it."""

    def login_failed(self, client: Connection | str, name: bytes, *, exists: bool) -> None:
        """Record a failed login from a connection or an address.

        An unknown name is omitted, because it may be a misplaced password.
        """
        name = name if exists else REDACTED
        self._add(client, b"auth", b"AUTH", name)
        if self.events is not None and (suppressed := self._admit("login")) is not None:
            address, user = client if isinstance(client, str) else client.address, _text(name)
            self.events.warning("login_failed", user=user, client=address, suppressed=suppressed)

    def denied(self, connection: Connection, reason: str, denied_object: bytes) -> None:
        """Record a request that its user may not make."""
        user = connection.user or b""
        self._add(connection, reason.encode(), denied_object, user)
        if reason == "command" and denied_object in _PROBES:
            return
        if self.events is not None and (suppressed := self._admit("denial")) is not None:
            self.events.warning(
                "access_denied",
                user=_text(user),
                client=connection.address,
                reason=reason,
                object=_text(denied_object),
                suppressed=suppressed,
            )

    def executed(self, connection: Connection, command: ConnectionCommand, reply: Reply) -> Reply:
        """Log `command` if it is an admin command other than a query. Return `reply`."""
        spec, args = SPECS[command.name], command.args
        shown = (find_subcommand(spec, args[0]) if args else None) or spec
        is_query = bool(args) and args[0].lower() in _QUERIES and command.name != "raftkv.transfer"
        if self.events is not None and "admin" in shown.flags and not is_query:
            words: Sequence[bytes] = redacted([command.name.encode(), *args[:_SHOWN_ARGUMENTS]])
            if shown.name == "setuser" and not isinstance(reply, Failure):  # valid rules show where passwords are
                rules = (_PASSWORD.sub(rb"\1" + REDACTED, one) for one in args[2:_SHOWN_ARGUMENTS])
                words = [*words[:3], *rules]
            self.events.info(
                "admin_command",
                user=_text(connection.user or b""),
                client=connection.address,
                command=" ".join(map(_text, words)),
                outcome=reply.code if isinstance(reply, Failure) else "OK",
            )
        return reply

    def passwords_changed(self, before: Mapping[bytes, User], after: Mapping[bytes, User], file: bytes | None) -> None:
        """Log each user whose passwords differ, or who now needs none. `file` is the hash of the password file."""
        if self.events is None:
            return
        for name in sorted(before.keys() | after.keys()):
            old, new = before.get(name) or User(name), after.get(name) or User(name)
            added, removed = set(new.passwords) - set(old.passwords), set(old.passwords) - set(new.passwords)
            if added or removed or old.nopass != new.nopass:
                self.events.info(
                    "password_changed",
                    user=_text(name),
                    added=len(added),
                    removed=len(removed),
                    nopass=new.nopass,
                    in_password_file=name == DEFAULT and file in added,
                )
            if new.enabled and new.nopass and not (old.enabled and old.nopass):
                self.events.warning("password_not_required", user=_text(name))

    def latest(self, count: int) -> Reply:
        """Return the newest `count` entries, as the reply to ACL LOG."""
        return [
            {
                b"count": entry.count,
                **dict(zip((b"reason", b"context", b"object", b"username"), entry.what, strict=True)),
                b"age-seconds": max(self.now_ms - entry.at_ms, 0) / 1000,
                b"client-info": entry.client,
            }
            for entry in islice(self.entries, min(max(count, 0), _LOG_ENTRIES))
        ]

    def _add(self, client: Connection | str, reason: bytes, denied_object: bytes, user: bytes) -> None:
        if isinstance(client, str):
            context, line = b"toplevel", b"addr=" + client.encode()
        else:
            context = b"toplevel" if client.transaction.items is None else b"multi"
            line = self.describe(client).rstrip(b"\n")
        new = _Entry((reason, context, denied_object[:_SHOWN_BYTES], user[:_SHOWN_BYTES]), line, self.now_ms, 1)
        for place, entry in enumerate(islice(self.entries, _GROUPING_ENTRIES)):
            if entry.what == new.what and self.now_ms - entry.at_ms <= _GROUPING_MS:
                new.count += entry.count
                del self.entries[place]
                break
        self.entries.appendleft(new)

    def _admit(self, kind: str) -> int | None:
        """Count an event. Return None if it is over the limit, otherwise how many were left out before it."""
        second, count = self._rates.get(kind, (0, 0))
        if second != self.now_ms // 1000:
            self._rates[kind] = self.now_ms // 1000, 1
            return max(count - _EVENTS_PER_SECOND, 0)
        self._rates[kind] = second, count + 1
        return 0 if count < _EVENTS_PER_SECOND else None
