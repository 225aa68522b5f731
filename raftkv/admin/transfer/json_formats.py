"""Reads a plain JSON object, and the output of `consul kv export` and `etcdctl get -w json`. Each raises `BadFile`."""

import binascii
from collections.abc import Iterator
from typing import IO, Any

import msgspec

from raftkv.admin.transfer.json_stream import JsonStream
from raftkv.admin.transfer.records import BadFile, Item, Note, Record


def read_object(file: IO[str]) -> Iterator[Item]:
    """Yield a string for each member. A value that is no string is kept as JSON text, with its numbers as written."""
    stream = JsonStream(file)
    for name, line in stream.members():
        key, value = _utf8(name, line), stream.value()
        if isinstance(value, str):
            data = _utf8(value, line)
        else:
            try:
                data = msgspec.json.format(_utf8(stream.source(), line), indent=-1)
            except (ValueError, RecursionError) as error:
                raise BadFile(error, line, key) from error
        yield Record(key, data, line)
    stream.end()


def read_consul(file: IO[str]) -> Iterator[Item]:
    """Yield the entries of a Consul export."""
    stream, flagged = JsonStream(file), 0
    for line in stream.items():
        entry = _entry(stream, line)
        key = _utf8(entry["key"], line)
        if "value" not in entry:
            raise BadFile('the entry has no "value"', line, key)
        flagged += bool(entry.get("flags"))
        yield Record(key, _base64(entry, "value", line, key), line)
    stream.end()
    if flagged:
        yield Note(f"raftkv does not store Consul's flags, which are set on {flagged:,} of the keys")


def read_etcd(file: IO[str]) -> Iterator[Item]:
    """Yield the keys of an etcd range response, which omits empty values."""
    stream, leased = JsonStream(file), 0
    for name, member_line in stream.members():
        if name.lower() == "kvs":
            for line in stream.items():
                entry = _entry(stream, line)
                key = _base64(entry, "key", line)
                leased += bool(entry.get("lease"))
                yield Record(key, _base64(entry, "value", line, key), line)
        elif name.lower() not in ("header", "count", "more"):
            raise BadFile(f"etcdctl writes no {name[:80]!r}; for a plain object, give --format json", member_line)
        elif stream.value() and name.lower() == "more":
            yield Note("etcd had more keys than the file holds; run etcdctl without --limit to get all")
    stream.end()
    if leased:
        yield Note(f"{leased:,} of the keys had a lease in etcd; the file has no TTLs, so they will not expire")


def _entry(stream: JsonStream, line: int) -> dict[str, Any]:
    value = stream.value()
    entry = {name.lower(): each for name, each in value.items()} if isinstance(value, dict) else {}
    if not isinstance(entry.get("key"), str):
        raise BadFile('expected an object whose "key" is a string', line)
    return entry


def _base64(entry: dict[str, Any], name: str, line: int, key: bytes | None = None) -> bytes:
    try:
        return b"" if entry.get(name) is None else binascii.a2b_base64(entry[name], strict_mode=True)
    except (ValueError, TypeError) as error:
        raise BadFile(f"the {name} is not Base64: {str(entry[name])[:40]!r}", line, key) from error


def _utf8(text: str, line: int) -> bytes:
    try:
        return text.encode()
    except UnicodeEncodeError as error:
        raise BadFile("it is not UTF-8; save the file as UTF-8", line) from error
