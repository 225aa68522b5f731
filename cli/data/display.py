"""Shows records to people, as lines of tab-separated columns."""

from collections.abc import Iterator, Sequence

from raftkv.admin.transfer.records import SCALARS, Element, Record
from raftkv_cli.data.dict_keys import typed_key
from raftkv_cli.shell.quoting import is_plain, line_of, quoted_text


def text_lines(record: Record, *, with_key: bool) -> Iterator[bytes]:
    """Yield a line for each element of `record`. Plain text is not quoted, so a dict's JSON values stay readable."""
    start = [line_of(record.key)] if with_key else []
    rows: Sequence[Element] = [(record.value,)] if record.type in SCALARS else record.elements
    if record.type == "hash":
        rows = _with_typed_keys(rows)
    for row in rows or ([()] if with_key else []):
        yield b"\t".join([*start, *(word if is_plain(word) else quoted_text(word) for word in row)]) + b"\n"


def _with_typed_keys(rows: Sequence[Element]) -> Sequence[Element]:
    """Write the keys of a dict that are not strings as Python does."""
    return [(key.encode() if (key := typed_key(row[0])) else row[0], *row[1:]) for row in rows]
