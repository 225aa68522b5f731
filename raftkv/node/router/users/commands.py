"""AUTH and the ACL subcommands. Replies and errors are those of Redis 7.0.

SETUSER and DELUSER are parsed here and go through the log. The others are answered from the users that this node knows.
"""

import re
from collections.abc import Callable, Container, Sequence
from typing import Final

from raftkv.kv.acl import rules
from raftkv.kv.acl.changes import MAX_NAME_BYTES, MAX_RULES, DeleteUsers, SetUser
from raftkv.kv.acl.check import denial
from raftkv.kv.acl.redaction import has_password_rule
from raftkv.kv.acl.users import DEFAULT, OPEN_DEFAULT
from raftkv.kv.arguments import SYNTAX_ERROR, integer, printable
from raftkv.kv.command import CATEGORIES, ConnectionCommand, Write
from raftkv.kv.commands.table import SPECS, find_spec, find_subcommand, spec_of
from raftkv.kv.replies import OK, Reply, SetReply, fail
from raftkv.node.router.connection import Connection, Handler
from raftkv.node.router.users.control import AccessControl

_MAX_PASSWORD_BITS: Final = 4096


def parse_change(command: ConnectionCommand, existing: Container[bytes] = ()) -> Write:
    """Return the write for ACL SETUSER or ACL DELUSER.

    Names are stored in clear, so one that looks like a password rule is taken only if it is an `existing` user's.

    Raises:
        CommandError: an argument is invalid.
    """
    subcommand, name, *rest = command.args
    if len(rest) > MAX_RULES:
        fail(f"the command has {len(rest)} arguments after the name; the limit is {MAX_RULES}")
    if subcommand.lower() == b"deluser":
        names = (one for one in (name, *rest) if len(one) <= MAX_NAME_BYTES)
        return DeleteUsers(tuple(one for one in names if one in existing or not has_password_rule(one)))
    if re.search(rb"[\s\0]", name):
        fail("Usernames can't contain spaces or null characters")
    if not 0 < len(name) <= MAX_NAME_BYTES:
        fail(f"a user name has 1 to {MAX_NAME_BYTES} bytes")
    if has_password_rule(name) and name not in existing:
        fail("the user name looks like a password rule; write ACL SETUSER name >password")
    return SetUser(name, rules.parse(rest, SPECS))


def _at_most(count: int, args: Sequence[bytes], connection: Connection) -> None:
    if len(args) > count:
        shown = printable(connection.command.partition(b"|")[2])
        fail(f"unknown subcommand or wrong number of arguments for '{shown}'. Try ACL HELP.")


class AclCommands:
    """The handlers of AUTH and ACL.

    Args:
        access: knows the users.
        random_bytes: returns some bytes that nobody can predict.
    """

    def __init__(self, access: AccessControl, random_bytes: Callable[[], bytes]) -> None:
        self._access = access
        self._random_bytes = random_bytes
        directory = access.directory
        self.handlers: dict[str, Handler] = {
            "acl|cat": _categories,
            "acl|deluser": _not_queued,
            "acl|dryrun": self._dry_run,
            "acl|genpass": self._generate_password,
            "acl|getuser": self._get_user,
            "acl|list": lambda connection, args: [rules.describe(user) for _, user in sorted(directory.users.items())],
            "acl|log": self._log,
            "acl|setuser": _not_queued,
            "acl|users": lambda connection, args: [*sorted(directory.users)],
            "acl|whoami": lambda connection, args: connection.user or DEFAULT,
            "auth": self._auth,
        }

    def _auth(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        if len(args) > 2:
            fail(SYNTAX_ERROR)
        if len(args) == 1 and (self._access.user(DEFAULT) or OPEN_DEFAULT).nopass:
            self._access.refuse_if_lagging()
            fail(
                "AUTH <password> called without any password configured for the default user. "
                "Are you sure your configuration is correct?"
            )
        self._access.log_in(connection, args[0] if len(args) == 2 else DEFAULT, args[-1])
        return OK

    def _get_user(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        user = self._access.user(args[0])
        if user is None:
            return None
        root, *others = (dict[Reply, Reply](rules.fields_of(one).items()) for one in user.selectors)
        flags = SetReply([*rules.flags_of(user)])
        return {b"flags": flags, b"passwords": [*user.passwords], **root, b"selectors": [*others]}

    def _dry_run(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        user, request = self._access.user(args[0]), args[1:]
        if user is None:
            fail(f"User '{printable(args[0][:MAX_NAME_BYTES])}' not found")
        spec = find_spec(request[0])
        if spec is None or (spec.subcommands and len(request) > 1 and find_subcommand(spec, request[1]) is None):
            fail(f"Command '{printable(request[0][:MAX_NAME_BYTES])}' not found")
        spec_of(request)
        found = denial(user, request, self._access.owners(connection))
        if found is None or found.reason == "sort":  # Redis checks the patterns of SORT only when it sorts
            return OK
        verb = b"run" if found.reason == "command" else b"access"
        return b"This user has no permissions to %b the '%b' %b" % (verb, found.object, found.reason.encode())

    def _generate_password(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        _at_most(1, args, connection)
        bits = integer(args[0]) if args else 256
        if not 0 < bits <= _MAX_PASSWORD_BITS:
            fail(
                "ACL GENPASS argument must be the number of bits for the output password, "
                f"a positive number up to {_MAX_PASSWORD_BITS}"
            )
        drawn = b""
        while 8 * len(drawn) < bits:
            drawn += self._random_bytes()
        return drawn.hex()[: (bits + 3) // 4].encode()

    def _log(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        _at_most(1, args, connection)
        if args and args[0].lower() == b"reset":
            self._access.audit.entries.clear()
            return OK
        return self._access.audit.latest(integer(args[0]) if args else 10)


def _not_queued(connection: Connection, args: Sequence[bytes]) -> Reply:
    fail("users cannot be changed inside a transaction")


def _categories(connection: Connection, args: Sequence[bytes]) -> Reply:
    _at_most(1, args, connection)
    if not args:
        return [name.encode() for name in CATEGORIES]
    wanted = args[0].lower().decode("latin-1")
    if wanted not in CATEGORIES:
        fail(f"Unknown category '{printable(args[0][:128])}'")
    names: list[Reply] = []
    for spec in SPECS.values():
        named = ((spec.name, spec), *((f"{spec.name}|{one.name}", one) for one in spec.subcommands))
        names += [name.encode() for name, shown in named if wanted in shown.categories]
    return names
