"""Prints the writes that `raftkv history` lists, one on each line."""

import shutil
import sys
from collections.abc import Iterable

import msgspec

from raftkv.admin.history.outcomes import SHOWN
from raftkv.admin.shards.groups import FoundGroup
from raftkv.backup.history.moments import shown
from raftkv.backup.history.protocol import Gap, Item, Place, Write
from raftkv.backup.history.selection import FILE_MARKERS, file_name
from raftkv_cli.data.dict_keys import typed_key
from raftkv_cli.history.report import as_text
from raftkv_cli.output import print_json, print_line


def print_writes(items: Iterable[Item], group: FoundGroup | None, *, as_json: bool) -> None:
    """Print each write, and a note for each gap. In JSON, each write names the `group` of a sharded cluster."""
    if group and not as_json:
        print_line(f"{group.title}:")
    table = WriteTable(shutil.get_terminal_size().columns if sys.stdout.isatty() else None)
    for item in items:
        if isinstance(item, Gap):
            print_line(f"note: some writes up to {item.until} ({shown(item.time_ms)}) are not known", err=True)
        elif isinstance(item, Write) and as_json:
            when = {"group": group.name} if group else {}
            when |= {"position": str(item.place), "time": shown(item.time_ms)}
            what = {"db": item.database, "command": item.command, "keys": as_text(item.keys)}
            print_json(when | what | ({"arguments": as_text(item.arguments)} if item.arguments else {}), one_line=True)
        elif isinstance(item, Write):
            for line in table.lines(item):
                print_line(line)


class WriteTable:
    """Formats writes. For a terminal of `width` columns, the day is a heading, and keys that do not fit are counted."""

    def __init__(self, width: int | None) -> None:
        self._width = width
        self._day = ""
        self._place: Place | None = None
        self._files: set[bytes] = set()

    def lines(self, write: Write) -> Iterable[str]:
        """Yield the line of `write`, unless it only repeats the files of its transaction."""
        if write.place != self._place:
            self._place, self._files = write.place, set()
        if write.keys and self._files.issuperset(write.keys):
            return
        self._files.update(key for key in write.keys if key.startswith(FILE_MARKERS))
        time, keys = shown(write.time_ms), [as_text(file_name(key)) for key in write.keys[:SHOWN]]
        if self._width:
            date, _, rest = time.partition(" ")
            time, zone = rest[: len("14:32:05.871")], rest[len("14:32:05.871") :]
            if self._day != (day := f"{date} (UTC{zone})"):
                self._day = day
                yield day
        while True:
            omitted = len(write.keys) - len(keys)
            more = [f"and {omitted:,} more"] if omitted else []
            line = " ".join([f"{write.place!s:<10}  {time}  db{write.database:<2}  {write.command}", *keys, *more])
            if not self._width or len(line) <= self._width or len(keys) <= 1:
                break
            keys.pop()
        yield f"{line} {_shown_arguments(write.command, write.arguments)}" if write.arguments else line


def _shown_arguments(command: str, arguments: dict[str, object]) -> str:
    """Return `arguments` as JSON, except for the keys of a dict that are not strings."""
    texts = as_text(arguments)
    field, fields = arguments.get("field"), arguments.get("fields")
    if isinstance(field, bytes):
        texts["field"] = _shown_field(field)
    if isinstance(fields, list | tuple) and command.startswith("H"):
        step = 2 if command in ("HSET", "HMSET", "HSETEX") else 1  # values lie between the fields
        texts["fields"][::step] = map(_shown_field, fields[::step])
    return msgspec.json.encode(texts).decode()


def _shown_field(field: bytes) -> object:
    key = typed_key(field)
    return as_text(field) if key is None else msgspec.Raw(key.encode())
