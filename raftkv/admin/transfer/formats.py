"""Recognizes the format and the text encoding of a file from its beginning, never from its name."""

import io
import json
import re
from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import islice
from typing import IO, Final

from raftkv.admin.reporter import SILENT, Hint, Reporter
from raftkv.admin.transfer.json_formats import read_consul, read_etcd, read_object
from raftkv.admin.transfer.json_lines import MARKER, read_lines
from raftkv.admin.transfer.json_stream import JsonStream
from raftkv.admin.transfer.other_inputs import describe_content
from raftkv.admin.transfer.rdb_file import SIGNATURE, read_rdb
from raftkv.admin.transfer.records import BadFile, Item
from raftkv.kv.limits.size_limits import MAX_VALUE_BYTES

_TEXT_READERS: Final[dict[str, Callable[[IO[str]], Iterator[Item]]]] = {
    "jsonl": read_lines,
    "json": read_object,
    "consul": read_consul,
    "etcd": read_etcd,
}
FORMATS: Final = (*_TEXT_READERS, "rdb")
_HEAD_BYTES: Final = 8 << 20
"""More than the longest key, even if each of its bytes is escaped."""
_HEAD_MEMBERS: Final = 16


def read_items(file: IO[bytes], form: str | None = None, reporter: Reporter = SILENT) -> Iterator[Item]:
    """Yield the content of the seekable `file`, which has the format `form` if that is given. Raises `BadFile`."""
    file.seek(0)
    head = file.read(_HEAD_BYTES)
    is_rdb = SIGNATURE.match(head)
    if form in (None, "rdb") and not is_rdb and (description := describe_content(head, reporter)):
        raise BadFile(description)
    if form == "rdb" and not is_rdb:
        raise BadFile(
            "it is not an RDB file, which begins with REDIS or VALKEY; "
            f"`{reporter.hint(Hint.IMPORT, 'FILE')}` reads the others"
        )
    if is_rdb and form in (None, "rdb"):
        yield from read_rdb(file, reporter)
        return
    encoding = json.detect_encoding(head)
    read = _TEXT_READERS[form or _recognize(head.decode(encoding, "replace").strip(), reporter)]
    file.seek(0)
    text = io.TextIOWrapper(file, encoding, "surrogateescape")  # the readers refuse invalid bytes, and name the line
    try:
        yield from read(text)
    except UnicodeDecodeError as error:
        raise BadFile(f"the file begins as {encoding.upper()} but does not continue so; save it as UTF-8") from error
    except MemoryError:
        raise BadFile(
            "a line or value is too long for the available memory; a string may have "
            f'{MAX_VALUE_BYTES >> 20} MiB, and a collection can be split into lines with "more": true'
        ) from None
    finally:
        if not file.closed:
            text.detach()


def _recognize(head: str, reporter: Reporter) -> str:
    if not head:
        raise BadFile("the file is empty")
    if head.startswith("["):
        # Many plain words are valid Base64, so a list of keys and values alone is not taken for Consul's.
        if re.search(r'\A\[\s*\]|"flags"\s*:', head, re.IGNORECASE):
            return "consul"
        raise BadFile(
            'it is an array without Consul\'s "flags"; if its values are Base64, give --format consul. '
            "Records need one line each, as from jq -c '.[]'"
        )
    if not head.startswith("{"):
        raise BadFile(
            f"it begins with {head[0]!r}, so it is not JSON Lines, a JSON object, a Consul or etcd export, or an RDB "
            f"file; if it has commands, `{reporter.hint(Hint.SHELL)} < FILE` runs them",
            1,
        )
    names = _first_names(head)
    is_record = {"key", "type", "value"} <= names
    if MARKER in names or is_record or re.match(r"[^\r\n]*\}[ \t]*[\r\n]\s*\{", head):
        return "jsonl"
    has_etcd_fields = re.search(r'"(raft_term|mod_revision)"\s*:', head, re.IGNORECASE)
    return "etcd" if has_etcd_fields and names & {"header", "kvs"} else "json"


def _first_names(head: str) -> set[str]:
    stream = JsonStream(io.StringIO(head))
    names = set()
    with suppress(BadFile):  # the head may end anywhere, and the reader reports real errors
        for name, _ in islice(stream.members(), _HEAD_MEMBERS):
            names.add(name.lower())
            stream.value()
    return names
