"""`raftkv get`, `set`, `put`, `del`, `incr`, `ls` and `scan`: single operations on keys, for people and scripts.

Keys and values are bytes, taken from the command line or, for ``-``, from standard input. The client retries whatever
is safe to retry, so a leader failure is not an error.
"""

import codecs
import sys
from collections.abc import Iterator
from typing import Final

import click

import raftkv
from raftkv.admin.cluster import Admin
from raftkv.admin.effects import note_change
from raftkv.admin.shards.keys import is_cross_slot
from raftkv.admin.transfer.live import PAGE_KEYS, keys_with_prefix, read_keys
from raftkv.admin.transfer.records import REGISTRY, SCALARS, Record
from raftkv.client import Client
from raftkv.client.command import write
from raftkv.client.replies import as_integer
from raftkv.errors import RaftkvError, ReplyError, Uncertain
from raftkv.support.slots import routing_slot
from raftkv.support.text.streams import as_utf8
from raftkv_cli.config.server_option import (
    database_option,
    open_client,
    read_only_option,
    server_option,
    timeout_option,
)
from raftkv_cli.config.value_types import Milliseconds, WholeSeconds
from raftkv_cli.data.display import text_lines
from raftkv_cli.output import print_json, write_result
from raftkv_cli.shell.quoting import BYTES, BadQuotes, is_plain, key_of, line_of, quoted_text

STANDARD_INPUT: Final = b"-"
DELETE_BATCH_KEYS: Final = 500
"""The number of keys from standard input that are deleted with one DEL."""
MAX_VALUE_BYTES: Final = 32 << 20
"""No value can be larger than this, so no more is read from standard input."""
_INTEGER: Final = click.IntRange(-(1 << 63), (1 << 63) - 1)


class BadLine(click.ClickException):
    """A line of standard input is invalid.

    Earlier lines have taken effect, so this is a failure and not a usage error.
    """


class NegativeResult(click.ClickException):
    """The key does not exist, or a condition was not met."""

    exit_code = 4

    def show(self, file: object = None) -> None:
        """Print the message without the "Error:" prefix."""
        click.echo(self.format_message(), err=True)


_registry_option = click.option(
    "--registry", is_flag=True, help="Use the registry, whose keys are apart from the Redis keys."
)


@click.command()
@click.argument("key", type=BYTES)
@click.option("--prefix", is_flag=True, help="Print every key that starts with KEY, and its value.")
@click.option("--json", "as_json", is_flag=True, help="Print one JSON object per key, as `raftkv export` does.")
@_registry_option
@read_only_option
@server_option
@database_option
@timeout_option
def get(key: bytes, prefix: bool, as_json: bool, registry: bool, admin: Admin, timeout: float | None) -> None:
    """Print the value of KEY, of any type.

    A string is written byte for byte. On a terminal, a newline is added and binary data is quoted. A collection, such
    as a replicated dict, is printed with one element per line. Exits with 4 if the key does not exist.
    """
    found = False
    with open_client(admin, timeout) as client:
        if registry:
            records = _registry_records(client, key, prefix=prefix)
        else:
            keys = keys_with_prefix(client, key) if prefix else [key]
            records = read_keys(client, keys, admin.settings.db, with_ttls=as_json)
        for record in records:
            found = True
            _print_record(record, with_key=prefix, as_json=as_json)
    if not found:
        raise NegativeResult(f"there is no key {'that starts with ' if prefix else ''}{_shown(key)}")
    sys.stdout.buffer.flush()


def _print_record(record: Record, *, with_key: bool, as_json: bool) -> None:
    output, value = sys.stdout.buffer, record.value
    if as_json:
        from raftkv.admin.transfer.json_lines import to_line  # imported here, so that a plain `get` starts sooner

        print_json(to_line(record), one_line=True)
    elif with_key or record.type not in SCALARS:
        output.writelines(text_lines(record, with_key=with_key))
    elif is_terminal():
        output.write((value if is_plain(value.replace(b"\n", b"").replace(b"\t", b"")) else quoted_text(value)) + b"\n")
    else:
        output.write(value)


def _open_registry(client: Client[bytes]) -> raftkv.Registry:
    if click.get_current_context().params.get("db") is not None:
        raise click.UsageError("the registry belongs to no database, so --registry takes no --db")
    return raftkv.Registry(client)


def _registry_key(key: bytes) -> str:
    return key.decode(errors="surrogateescape")


def _registry_records(client: Client[bytes], key: bytes, *, prefix: bool) -> Iterator[Record]:
    registry, name = _open_registry(client), _registry_key(key)
    for entry in registry.range(name) if prefix else filter(None, [registry.get(name)]):
        yield Record(entry.key.encode(errors="surrogateescape"), entry.value, type=REGISTRY)


@click.command(name="set")
@click.argument("key", type=BYTES)
@click.argument("value", type=BYTES)
@click.option("--ex", type=WholeSeconds(1), metavar="SECONDS", help="Expire the key after SECONDS.")
@click.option("--px", type=Milliseconds(1), metavar="MILLISECONDS", help="Expire the key after MILLISECONDS.")
@click.option("--keepttl", is_flag=True, help="Keep the key's current expiry.")
@click.option("--nx", is_flag=True, help="Set the key only if it does not exist.")
@click.option("--xx", is_flag=True, help="Set the key only if it already exists.")
@_registry_option
@server_option
@database_option
@timeout_option
def set_value(
    key: bytes,
    value: bytes,
    ex: int | None,
    px: int | None,
    keepttl: bool,
    nx: bool,
    xx: bool,
    registry: bool,
    admin: Admin,
    timeout: float | None,
) -> None:
    """Set KEY to VALUE.

    If VALUE is -, the value is read byte for byte from standard input. Put -- before a value that starts with a dash:
    `raftkv set -- KEY -5`. Exits with 4 if --nx or --xx prevented the write.
    """
    if nx and xx:
        raise click.UsageError("--nx and --xx are mutually exclusive")
    if (ex is not None) + (px is not None) + keepttl > 1:
        raise click.UsageError("--ex, --px and --keepttl are mutually exclusive")
    if registry and (ex or px or keepttl):
        raise click.UsageError("registry keys have no TTL, so --registry takes no --ex, --px or --keepttl")
    if value == STANDARD_INPUT:
        value = sys.stdin.buffer.read(MAX_VALUE_BYTES + 1)
        if len(value) > MAX_VALUE_BYTES:
            raise click.UsageError(f"standard input has more than {MAX_VALUE_BYTES} bytes, the limit for a value")
    with open_client(admin, timeout) as client:
        if registry:
            from raftkv.coordination import If, Put

            name = _registry_key(key)
            when = [If(name, "version", "==" if nx else ">", 0)] if nx or xx else []
            stored = bool(_open_registry(client).transaction(when, [Put(name, value)]))
        else:
            stored = client.set(key, value, ex=ex, px=px, keep_ttl=keepttl, nx=nx, xx=xx)
    if not stored:
        raise NegativeResult(f"nothing was stored: there is {'a' if nx else 'no'} key {_shown(key)}")
    write_result(b"OK\n")


put = click.Command(
    "put", callback=set_value.callback, params=[*set_value.params], help="Set KEY to VALUE, like `raftkv set`."
)


@click.command(name="del")
@click.argument("keys", type=BYTES, nargs=-1, required=True, metavar="KEY…")
@_registry_option
@server_option
@database_option
@timeout_option
def delete(keys: tuple[bytes, ...], registry: bool, admin: Admin, timeout: float | None) -> None:
    """Delete keys and print how many existed.

    If a KEY is -, keys are read from standard input, one per line in the format of `raftkv scan`, and deleted in
    batches of 500. In a sharded cluster, keys of different slots are not deleted at one instant.
    """
    deleted = 0
    with open_client(admin, timeout) as client:
        try:
            for batch in _batches(keys):
                if registry:
                    for key in batch:
                        deleted += _open_registry(client).delete(_registry_key(key))
                else:
                    deleted += _delete(client, batch, admin)
        except RaftkvError, KeyboardInterrupt, BadLine:
            if deleted:
                note_change()
                click.echo(f"{deleted} keys were deleted before this error:", err=True)
            raise
    write_result(b"%d\n" % deleted)


def _delete(client: Client[bytes], keys: list[bytes], admin: Admin) -> int:
    try:
        # Unlike `Client.delete`, a plain DEL changes nothing if the slots differ.
        return int(client.run(write(as_integer, "DEL", *keys)))
    except ReplyError as error:
        if not is_cross_slot(error):
            raise
    from raftkv.admin.shards.groups import find_groups, require_serving  # so that a plain `get` starts sooner

    slots, pipeline = {*map(routing_slot, keys)}, client.pipeline()
    require_serving([group for group in find_groups(admin) if group.owns_any(slots)], "the keys were not deleted")
    for key in keys:
        pipeline.delete(key)
    outcomes = pipeline.execute(raise_on_error=False)
    deleted = outcomes.count(1)
    if errors := [outcome for outcome in outcomes if isinstance(outcome, RaftkvError)]:
        if deleted or not all(one.definite for one in errors):
            raise Uncertain(f"{deleted} of {len(keys)} keys were deleted, and {len(errors)} failed: {errors[0]}")
        raise errors[0]
    return deleted


@click.command()
@click.argument("key", type=BYTES)
@click.option("--by", type=_INTEGER, default=1, show_default=True, metavar="N", help="Amount to add; may be negative.")
@server_option
@database_option
@timeout_option
def incr(key: bytes, by: int, admin: Admin, timeout: float | None) -> None:
    """Increment the integer in KEY and print the result.

    A key that does not exist counts as 0.
    """
    with open_client(admin, timeout) as client:
        write_result(b"%d\n" % client.incr_by(key, by))


@click.command()
@click.option(
    "--match", type=BYTES, metavar="PATTERN", help="List only keys that match this glob pattern, such as 'user:*'."
)
@click.option(
    "--type",
    "kind",
    type=click.Choice(["string", "hash", "list", "set", "zset", "stream"]),
    help="List only keys of this type.",
)
@click.option(
    "--count",
    type=click.IntRange(1),
    metavar="N",
    help="Approximate number of keys to examine per page.  [default: 10 for the first, then 1000]",
)
@read_only_option
@server_option
@database_option
@timeout_option
def scan(match: bytes | None, kind: str | None, count: int | None, admin: Admin, timeout: float | None) -> None:
    """List keys, one per line.

    A key that is not plain text or starts with a double quote is printed quoted; `raftkv del -` and `raftkv shell`
    accept that form. Keys that are created or deleted during the scan may or may not be listed. --timeout applies to
    each page.
    """
    output = sys.stdout.buffer
    with open_client(admin, timeout) as client:
        cursor, page = client.scan(0, match=match, count=count, type=kind)
        output.writelines(line_of(key) + b"\n" for key in page)
        while cursor:
            cursor, page = client.scan(cursor, match=match, count=count or PAGE_KEYS, type=kind)
            output.writelines(line_of(key) + b"\n" for key in page)
    output.flush()


@click.command()
@click.argument("prefix", type=BYTES, default="")
@_registry_option
@read_only_option
@server_option
@database_option
@timeout_option
def ls(prefix: bytes, registry: bool, admin: Admin, timeout: float | None) -> None:
    """List the keys that start with PREFIX, or all, in order.

    Keys are printed as by `raftkv scan`, which takes a pattern or a type, and does not wait to sort them.
    """
    with open_client(admin, timeout) as client:
        if registry:
            keys = [record.key for record in _registry_records(client, prefix, prefix=True)]
        else:
            keys = keys_with_prefix(client, prefix)
    if not keys and b"*" in prefix:
        click.echo("note: * is an ordinary character in PREFIX; `raftkv scan --match` takes a pattern", err=True)
    sys.stdout.buffer.writelines(line_of(key) + b"\n" for key in keys)
    sys.stdout.buffer.flush()


def is_terminal() -> bool:
    """Return whether standard output is a terminal."""
    return sys.stdout.isatty()


def _shown(key: bytes) -> str:
    return line_of(key).decode()


def _batches(keys: tuple[bytes, ...]) -> Iterator[list[bytes]]:
    """Yield batches of keys to delete: first all command-line keys, then those from standard input as they arrive."""
    named = [key for key in keys if key != STANDARD_INPUT]
    if named:
        yield named
    if STANDARD_INPUT in keys:
        batch: list[bytes] = []
        try:
            for key in _keys_in_input():
                batch.append(key)
                if len(batch) == DELETE_BATCH_KEYS:
                    yield batch
                    batch = []
        except BadLine:
            if batch:
                yield batch
            raise
        if batch:
            yield batch


def _input_lines() -> Iterator[bytes]:
    try:
        yield from as_utf8(sys.stdin.buffer)
    except MemoryError:
        raise BadLine(
            "a line of standard input is too long for the available memory; it and the following lines were not deleted"
        ) from None


def _keys_in_input() -> Iterator[bytes]:
    """Yield the keys on standard input."""
    for number, line in enumerate(_input_lines(), 1):
        text = line.removeprefix(codecs.BOM_UTF8).removesuffix(b"\n").removesuffix(b"\r")
        try:
            if text:
                yield key_of(text.rstrip() if text.startswith(b'"') else text)
        except BadQuotes as error:
            raise BadLine(
                f"line {number} of standard input is not a valid key: {error}; it and the following lines were not "
                "deleted"
            ) from error
