"""What a rewind has done or would do, as a table for 80 columns or as JSON. Its memory does not grow with the keys."""

import tempfile
import textwrap
from collections import Counter
from collections.abc import Iterator
from itertools import islice
from typing import Any, Final

import click
from msgspec.structs import asdict

from raftkv.admin.history.fetch import Spool
from raftkv.admin.history.outcomes import FINAL_REASONS, NO_ELEMENTS, SHOWN, Outcomes
from raftkv.backup.history.moments import shown
from raftkv.backup.history.protocol import (
    MAX_LEFT_NAMES,
    REMOVED,
    REPLACE_ADVICE,
    REPLACE_FILE_ADVICE,
    Elements,
    KeyChange,
    Place,
)
from raftkv_cli.data.dict_keys import typed_key
from raftkv_cli.output import json_text, print_line

_EXAMPLES: Final = 3
_WIDTH: Final = 80
_INDENT: Final = " " * 9
_IN_MEMORY_BYTES: Final = 8 << 20


def as_text(value: object) -> Any:
    """Return `value` with all bytes in it as text."""
    if isinstance(value, list | tuple):
        return [*map(as_text, value)]
    if isinstance(value, dict):
        return {name: as_text(each) for name, each in value.items()}
    return value.decode(errors="backslashreplace") if isinstance(value, bytes) else value


class Report(Outcomes):
    """Lists the outcomes. Close it after use."""

    def __init__(self, plan: Spool, *, applied: bool, as_json: bool = False) -> None:
        super().__init__(plan, applied=applied)
        self.replaceable: list[KeyChange] = []
        """The first few keys that were left alone, and that --replace would put back."""
        self._as_json = as_json
        self._lines: dict[str, list[str]] = {"create": [], "replace": [], "expired": [], "problem": []}
        self._shown = Counter[str]()
        self._json = tempfile.SpooledTemporaryFile(_IN_MEMORY_BYTES, "w+", encoding="utf-8")  # noqa: SIM115

    def close(self) -> None:
        """Delete the temporary file."""
        self._json.close()

    def _lists_created_keys(self) -> bool:
        return self._as_json or self._shown["create"] < SHOWN

    def _list(self, action: str, change: KeyChange, elements: Elements, reason: str) -> None:
        if self._as_json:
            fields = {"action": action, "db": change.database, "type": change.kind, "key": as_text(change.key)}
            more = {} if elements == NO_ELEMENTS else {"elements": asdict(elements)}
            if change.left_names:
                more["left_elements"] = as_text(change.left_names)
            self._json.write(json_text(fields | {"reason": reason} | more, one_line=True) + "\n")
            return
        sort = _sort_of(action, reason)
        is_replaceable = reason == REMOVED or reason.endswith((REPLACE_ADVICE, REPLACE_FILE_ADVICE))
        if reason == REMOVED:
            reason += "; --replace brings it back"
        if is_replaceable and len(self.replaceable) < _EXAMPLES:
            self.replaceable.append(change)
        if self._shown[sort] < SHOWN:
            self._shown[sort] += 1
            self._lines[sort] += _row(action, change, elements, reason)

    def print(self, undone: Place | None) -> None:
        """Print the report. `undone` is the position of --undo."""
        if self._as_json:
            self._print_json(undone)
            return
        title = "undoing the write at" if undone else "the state at"
        for found in self.moments:
            group = f"group {found.group}: " if found.group else ""
            print_line(f"{group}{title} {shown(found.time_ms)} (position {undone or found.place})")
        for lines in (*self._lines.values(), self._summary(undone)):
            for line in lines:
                print_line(line)

    @property
    def _is_partial(self) -> bool:
        return self.has_changes and (not self.is_complete or self._kept_removals)

    def _print_json(self, undone: Place | None) -> None:
        moments = {
            found.group: {"position": str(found.place), "time": shown(found.time_ms), "present": str(found.present)}
            for found in self.moments
        }
        moment: dict[str, object] = {**moments[self.found.group]} if len(moments) == 1 else {}
        if self.found.group:
            moment["groups"] = moments
        totals = {"applied": self.applied, "counts": dict(self._counts), "elements": dict(self._elements)}
        if undone:
            totals["undone_in_part"] = self._is_partial
        head, _, tail = json_text(moment | totals | {"changes": []}).rpartition("]")
        click.echo(head, nl=False)
        self._json.seek(0)
        separator = ""
        while lines := [*islice(self._json, 1000)]:
            click.echo(separator + ",".join(f"\n    {line[:-1]}" for line in lines), nl=False)
            separator = ","
        closing = "\n  ]" if separator else "]"
        click.echo(closing + tail)

    def _summary(self, undone: Place | None) -> Iterator[str]:
        counts, elements = self._counts, self._elements
        if more := counts.total() - counts["keep"] - self._shown.total():
            yield f"and {more:,} more, which --json lists"
        done = f"{counts['create']:,} created, {counts['replace']:,} replaced, {counts['delete']:,} deleted"
        yield f"{done if self.applied else f'would be: {done}'}, {counts['skip'] + counts['left']:,} left alone"
        if elements.total():
            yield "elements: " + ", ".join(f"{count:,} {name}" for name, count in elements.items())
        if counts["keep"]:
            yield f"keys that were created later and stay: {counts['keep']:,}; --delete-new deletes them"
        if undone and self._is_partial:
            verb = "is" if self.applied else "would be"
            yield f"the write or transaction {verb} undone only in part; repair the rest by hand"
        if undone and self._kept_removals:
            yield f"what was removed again stays removed; --before {undone} brings it back"


def _sort_of(action: str, reason: str) -> str:
    """Return the section of the table for a change."""
    if reason in FINAL_REASONS:
        return "expired"
    if reason:
        return "problem"
    return "create" if action == "create" else "replace"


def _left_names(change: KeyChange) -> str:
    names = [typed_key(name) or repr(as_text(name)) for name in change.left_names]
    heading = f"the first {MAX_LEFT_NAMES} left" if len(names) == MAX_LEFT_NAMES else "left"
    return f"{heading}: {', '.join(names)}" if names else ""


def _row(action: str, change: KeyChange, elements: Elements, reason: str) -> list[str]:
    """Return the line of a key. Its notes follow on the same line if they fit, and otherwise below."""
    counts = [f"{count:,} {name}" for name, count in asdict(elements).items() if count]
    if action == "replace" and change.expires_ms != change.found_expires_ms:
        counts.append(f"expires {shown(change.expires_ms)}" if change.expires_ms else "TTL removed")
    if action == "replace" and change.end and change.end.groups and not change.in_place:
        counts.append("consumer groups go back")
    verb = "merge" if action == "replace" and (change.in_place or elements.kept) else action
    line = f"{verb:<7}  db{change.database:<2}  {change.kind:<6}  {as_text(change.key)}"
    notes = [note for note in (", ".join(counts), _left_names(change), reason) if note]
    if notes and len(line) + 2 + len(notes[0]) <= _WIDTH:
        line += f": {notes.pop(0)}"
    wrapped = (part for note in notes for part in textwrap.wrap(note, _WIDTH - len(_INDENT), break_on_hyphens=False))
    return [line, *(_INDENT + part for part in wrapped)]
