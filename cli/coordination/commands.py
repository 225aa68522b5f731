"""`raftkv lock`, `raftkv elect` and `raftkv watch`: coordination for shell scripts.

These commands run for a long time, so their client discovers the other nodes and fails over to them.
"""

import base64
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from itertools import groupby
from typing import Final, NoReturn

import click
import msgspec

from raftkv import connect
from raftkv.admin.cluster import Admin
from raftkv.admin.servers import url_of
from raftkv.admin.transfer.live import KeyPoller, read_keys
from raftkv.admin.transfer.records import Record
from raftkv.client import Client
from raftkv.coordination import Election, Event, Leader, Lock, Registry
from raftkv.coordination.keeper import DEFAULT_TTL_S, MAX_TTL_S, MIN_TTL_S
from raftkv.coordination.records import key_bytes
from raftkv_cli.commands.keys import NegativeResult
from raftkv_cli.config.server_option import database_option, server_option, with_hint
from raftkv_cli.config.value_types import Seconds
from raftkv_cli.coordination.supervisor import STOP_SIGNALS, check_program, handling, supervise
from raftkv_cli.data.display import text_lines
from raftkv_cli.output import print_json
from raftkv_cli.shell.quoting import BYTES, is_plain, line_of, quoted_text

_SECONDS: Final = Seconds(0, MAX_TTL_S)
_POLL_INTERVAL_S: Final = 0.1
_REST_FACTOR: Final = 5
"""After a slow poll, a watch rests this many times as long, to limit its load on the node."""
_MAX_REST_S: Final = 5.0

_ttl_option = click.option(
    "--ttl",
    type=Seconds(MIN_TTL_S, MAX_TTL_S),
    default=DEFAULT_TTL_S,
    show_default=True,
    metavar="SECONDS",
    help="If this process dies or hangs, the next one takes over within this time.",
)
_wait_option = click.option(
    "--timeout",
    type=_SECONDS,
    metavar="SECONDS",
    help="Give up after waiting this long; 0 does not wait.  [default: no limit]",
)
_kill_after_option = click.option(
    "--kill-after",
    type=_SECONDS,
    default=2.0,
    show_default=True,
    metavar="SECONDS",
    help="The time between SIGTERM and SIGKILL when COMMAND has to be stopped.",
)
_json_option = click.option("--json", "as_json", is_flag=True, help="Print one JSON object per line.")


class Lost(click.ClickException):
    """The lock was lost, so it is unknown how much of the work was done under it."""

    exit_code = 3


def _exit_on(number: int) -> NoReturn:
    sys.exit(128 + number)


@contextmanager
def _client(admin: Admin) -> Iterator[Client[bytes]]:
    """Open a client. A stop signal unwinds the block, which releases or withdraws whatever it holds."""
    url = url_of(admin.servers)
    if "discover=" not in admin.servers:
        url = url.replace("discover=groups", "discover=yes")
    with with_hint(admin), connect(url) as client, handling(STOP_SIGNALS, _exit_on):
        yield client


def _run(held: Lock | Election, command: Sequence[str], kill_after_s: float, what: str) -> NoReturn:
    variables = {"RAFTKV_LOCK_NAME": held.name, "RAFTKV_LOCK_TOKEN": str(held.token)}
    code = supervise(command, variables, held.lost, kill_after_s)
    if code is None:
        raise Lost(f"{what} {held.name!r} was lost while {command[0]} was running, so the command was stopped")
    sys.exit(code)


@click.command()
@click.argument("name")
@click.argument("command", nargs=-1, required=True, metavar="-- COMMAND…")
@_ttl_option
@_wait_option
@_kill_after_option
@server_option
def lock(
    name: str, command: tuple[str, ...], ttl: float, timeout: float | None, kill_after: float, admin: Admin
) -> None:
    """Run COMMAND while holding the lock NAME.

    COMMAND finds the fencing token in RAFTKV_LOCK_TOKEN and the name in RAFTKV_LOCK_NAME. Signals are forwarded to it,
    and its exit code is returned. It is stopped if the lock is lost or this process is killed.

    Exits with 3 if the lock was lost, and with 4 if it was not free within --timeout.
    """
    check_program(command[0])
    with _client(admin) as client:
        held = Lock(client, name, ttl)
        try:
            if not held.acquire(timeout=timeout):
                raise NegativeResult(f"the lock {name!r} is held by another process")
            _run(held, command, kill_after, "the lock")
        finally:
            if held.owned():
                held.release()


@click.command()
@click.argument("name")
@click.argument("value", type=BYTES, required=False)
@click.argument("command", nargs=-1, metavar="[-- COMMAND…]")
@click.option("--observe", is_flag=True, help="Print the current leader and each later one.")
@_ttl_option
@_wait_option
@_kill_after_option
@server_option
@_json_option
def elect(
    name: str,
    value: bytes | None,
    command: tuple[str, ...],
    observe: bool,
    ttl: float,
    timeout: float | None,
    kill_after: float,
    admin: Admin,
    as_json: bool,
) -> None:
    """Campaign in the election NAME, or show its leader.

    With VALUE, wait to become the leader. Then run COMMAND as `raftkv lock` does, or without one, print the token and
    VALUE and lead until interrupted. Without VALUE, print the leader's token and value.

    Exits with 3 if the leadership was lost, and with 4 if there is no leader or --timeout has passed.
    """
    if observe and value is not None:
        raise click.UsageError("--observe does not campaign, so it takes no VALUE")
    if value is not None and "--" in sys.argv and len(sys.argv) - sys.argv.index("--") - 1 == len(command) + 1:
        raise click.UsageError("VALUE is missing; write: raftkv elect NAME VALUE -- COMMAND")
    if command:
        check_program(command[0])
    with _client(admin) as client, Election(client, name, ttl) as election:
        if observe:
            for leader in election.observe():
                _print_leader(leader, as_json)
        elif value is None:
            if (leader := election.leader()) is None:
                raise NegativeResult(f"the election {name!r} has no leader")
            _print_leader(leader, as_json)
        elif not election.campaign(value, timeout):
            raise NegativeResult(f"the election {name!r} has another leader")
        elif command:
            _run(election, command, kill_after, "the leadership of")
        else:
            _print_leader(Leader(value, election.token), as_json)
            election.lost.wait()
            raise Lost(f"the leadership of {name!r} was lost")


@click.command()
@click.argument("prefix")
@click.option(
    "--since",
    type=click.IntRange(0, (1 << 63) - 1),
    metavar="REVISION",
    help="Print the changes after this revision.  [default: the current one]",
)
@click.option("--keys", is_flag=True, help="Watch the Redis keys, which `raftkv set` and replicated dicts write.")
@click.option(
    "--registry", is_flag=True, help="Watch the registry, which is the default, and omit the note about --keys."
)
@server_option
@database_option
@_json_option
def watch(prefix: str, since: int | None, keys: bool, registry: bool, admin: Admin, as_json: bool) -> None:
    """Print the changes of the keys that start with PREFIX, until interrupted.

    By default these are registry keys. Each line has the revision, `put` or `delete`, the key, and after a put the
    value. Exits with 1 if the revision is too old, or if no node has served the watch for 10 seconds.

    With --keys, Redis keys are polled up to 10 times a second, so of several quick changes only the last is printed.
    """
    if keys:
        if registry or since is not None:
            raise click.UsageError("--keys takes neither --registry nor --since; `raftkv history` lists past writes")
        _watch_keys(key_bytes(prefix), admin, as_json)
    if click.get_current_context().params.get("db") is not None:
        raise click.UsageError("the registry belongs to no database; --db needs --keys")
    with _client(admin) as client, Registry(client).watch(prefix, since=since) as events:
        if not registry and (sys.stderr.isatty() or not (as_json or since is not None)):
            click.echo("note: watching the registry; add --keys to see `raftkv set` and other Redis writes", err=True)
        for event in events:
            _print_event(event, as_json)


def _watch_keys(prefix: bytes, admin: Admin, as_json: bool) -> NoReturn:
    db = admin.settings.db
    with _client(admin) as client:
        poller = KeyPoller(client, prefix)
        click.echo(f"watching database {db}", err=True)
        while True:
            began_s = time.monotonic()
            changes = poller.poll()
            rest_s = min(max(_POLL_INTERVAL_S, _REST_FACTOR * (time.monotonic() - began_s)), _MAX_REST_S)
            for exists, run in groupby(changes, key=lambda change: change[1]):
                names = [key for key, _ in run]
                found = (
                    read_keys(client, names, db, with_ttls=as_json) if exists else (Record(key, db=db) for key in names)
                )
                for record in found:
                    _print_key_change(record, exists, as_json)
            time.sleep(rest_s)


def _print_key_change(record: Record, exists: bool, as_json: bool) -> None:
    if as_json:
        from raftkv.admin.transfer.json_lines import to_line  # imported here, so that `raftkv lock` starts sooner

        line = msgspec.to_builtins(to_line(record))
        change = {"kind": "put", **line} if exists else {"kind": "delete", "key": line["key"], "db": record.db}
        print_json(change, one_line=True)
    elif exists:
        click.echo(b"".join(b"put\t" + text for text in text_lines(record, with_key=True)), nl=False)
    else:
        click.echo(b"delete\t" + line_of(record.key))


def _print_event(event: Event, as_json: bool) -> None:
    key = key_bytes(event.key)
    if as_json:
        fields = {name: getattr(event, name) for name in ("revision", "kind", "create_revision", "version", "lease")}
        print_json({**fields, **_json_field("key", key), **_json_field("value", event.value)}, one_line=True)
    else:
        words = [_word(key), _word(event.value)] if event.kind == "put" else [_word(key)]
        click.echo(b"%d %b %b" % (event.revision, event.kind.encode(), b" ".join(words)))


def _print_leader(leader: Leader | None, as_json: bool) -> None:
    if as_json:
        found = (
            {"token": leader.token, **_json_field("value", leader.value)} if leader else {"token": None, "value": None}
        )
        print_json(found, one_line=True)
    else:
        click.echo(b"%d %b" % (leader.token, _word(leader.value)) if leader else b"none")


def _word(data: bytes) -> bytes:
    """Return `data` as one word of a line, quoted as in `raftkv shell` if necessary."""
    return data if data and is_plain(data) and not set(data) & set(b" \"'") else quoted_text(data)


def _json_field(name: str, data: bytes) -> dict[str, str]:
    """Return `data` as text under `name`, or if it is not UTF-8, in Base64 under ``name_base64``."""
    try:
        return {name: data.decode()}
    except UnicodeDecodeError:
        return {f"{name}_base64": base64.b64encode(data).decode()}
