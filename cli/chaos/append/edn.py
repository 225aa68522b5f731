"""Parses EDN (https://github.com/edn-format/edn), the notation of Jepsen's histories.

It also accepts what Clojure prints beyond EDN, such as records and regular expressions, because histories have them in
fields that nobody reads. Values are represented only as far as a history needs:

=======================  =====================================================
integer                  `int`
nil                      None
vector, list             `tuple`
set                      `list`
map                      `dict`, which may omit keys that are collections
tagged value             the value without its tag
keyword, string, other   `str`, as it is written: ``:ok``, ``"n1"``, ``1.5``
=======================  =====================================================

Time and memory are linear in the input. What the values mean is left to `history`.
"""

import re
from collections.abc import Callable, Iterable, Iterator
from typing import Any, Final

MAX_DEPTH: Final = 100
_MAX_CACHED: Final = 5_000

_PLAIN: Final = r"""[^;"\\#()\[\]{}]"""
"""A character of a number, keyword or symbol, or of the space between them."""
_TOKEN: Final = re.compile(
    rf"""
    (?: [\s,]++ | ;[^\n]*+ )*+
    (?: ( {_PLAIN}++ (?: (?<![\s,]) \#(?![_{{]) {_PLAIN}*+ )*+ )
      | \[ ( {_PLAIN}*+ ) \]
      | ( [(\[{{] | \#\{{ )
      | ( [)\]}}] )
      | ( \#?" (?: [^"\\]++ | \\. )*+ " | \\.\w*+ | \#[\#'][^\s,;"()\[\]{{}}]++ )
      | ( \#_ | \#[A-Za-z:][^\s,;"()\[\]{{}}]*+ )
      | ( . | \Z )
    )
    """,
    re.VERBOSE | re.DOTALL,
)
_WORDS, _FLAT_VECTOR, _OPEN, _CLOSE, _QUOTED, _PREFIX = range(1, 7)
"""The groups of `_TOKEN`. For speed, a run of numbers, keywords and symbols is one token, and so is a vector of them."""
_INTEGER: Final = re.compile(r"[-+]?[0-9]{1,100}N?")
_CLOSERS: Final = {"(": ")", "[": "]", "{": "}", "#{": "}"}


class Malformed(ValueError):
    """The text is not what was expected at line `line`."""

    def __init__(self, line: int, problem: str) -> None:
        super().__init__(problem)
        self.line = line


def _atom(word: str) -> Any:
    if _INTEGER.fullmatch(word):
        return int(word.rstrip("N"))
    return None if word == "nil" else word


class _Cache(dict[str, Any]):
    """The recent results of `convert`. Sharing them saves time, and most of a history's memory."""

    __slots__ = ("_convert",)

    def __init__(self, convert: Callable[[str], Any]) -> None:
        self._convert = convert

    def __missing__(self, text: str) -> Any:
        if len(self) > _MAX_CACHED:
            self.clear()
        value = self[text] = self._convert(text)
        return value


class _Lines:
    """Converts positions in `text`, which must not decrease, to line numbers."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._position = 0
        self._line = 1

    def at(self, position: int) -> int:
        self._line += self._text.count("\n", self._position, position)
        self._position = position
        return self._line


class _Collection:
    """A collection that is still open. `prefixes` are the tags and discard marks that await its next value."""

    __slots__ = ("items", "opener", "position", "prefixes")

    def __init__(self, opener: str, position: int) -> None:
        self.opener = opener
        self.position = position
        self.items: list[Any] = []
        self.prefixes: list[str] = []

    def discards(self) -> bool:
        """Apply the waiting prefixes to the next value, and return whether one of them discards it."""
        while self.prefixes:
            if self.prefixes.pop() == "#_":
                return True
        return False

    def close(self, closer: str) -> Any:
        """Return the collection's value, or raise `ValueError`."""
        if closer != _CLOSERS.get(self.opener):
            raise ValueError(f"{closer} does not close {self.opener or 'anything'}")
        if self.prefixes:
            raise ValueError(f"a value must follow {self.prefixes[-1][:40]}")
        if self.opener == "{":
            return _map(self.items)
        return self.items if self.opener == "#{" else tuple(self.items)


def entries(text: str) -> Iterator[tuple[int, Any]]:
    """Yield each top-level value with the line on which it begins. Of a vector or list, yield each item instead.

    Raises:
        Malformed: The text is not EDN, or ends inside a value.
    """
    atom, lines = _Cache(_atom).__getitem__, _Lines(text)
    vectors = _Cache(lambda words: tuple(map(atom, words.replace(",", " ").split())))
    top = current = outer = _Collection("", 0)  # the items of `outer` are the entries
    parents: list[_Collection] = []
    values: Iterable[Any]
    for token in _TOKEN.finditer(text):
        kind = token.lastindex or 0
        if kind == _WORDS:
            values = map(atom, token[kind].replace(",", " ").split())
        elif kind == _FLAT_VECTOR:
            values = (vectors[token[kind]],) if parents or top.prefixes else vectors[token[kind]]
        elif kind == _OPEN:
            if len(parents) == MAX_DEPTH:
                raise Malformed(lines.at(token.start(kind)), f"values are nested more than {MAX_DEPTH} deep")
            parents.append(current)
            current = _Collection(token[kind], token.start(kind))
            if parents[-1] is top and current.opener in "[(" and "#_" not in top.prefixes:
                outer = current
            continue
        elif kind == _CLOSE:
            try:
                values = (current.close(token[kind]),)
            except ValueError as error:
                raise Malformed(lines.at(token.start(kind)), str(error)) from error
            closed, current = current, parents.pop()
            if closed is outer:
                outer, values = top, ()
                top.prefixes.clear()
        elif kind == _QUOTED:
            values = (atom(token[kind]),)
        elif kind == _PREFIX:
            current.prefixes.append(token[kind])
            continue
        elif token[kind] or parents or top.prefixes:
            raise _unexpected(token[kind], lines.at(token.start(kind) if token[kind] else len(text.rstrip())))
        else:
            return
        if current.prefixes:
            values = [value for value in values if not current.discards()]
        if current is outer:
            line = lines.at(closed.position if kind == _CLOSE and values else token.start(kind))
            for value in values:
                yield line, value
        else:
            current.items += values


def _unexpected(character: str, line: int) -> Malformed:
    if character == '"':
        return Malformed(line, "a string begins here and never ends, so the file may be cut off")
    if character:
        return Malformed(line, f"{character} is not valid here")
    return Malformed(line, "the file ends inside a value, so it may be cut off")


def _map(items: list[Any]) -> dict[Any, Any]:
    if len(items) % 2:
        raise ValueError("a map has a key without a value")
    keys = items[::2]
    try:
        found = dict(zip(keys, items[1::2], strict=True))
    except TypeError:  # a key is not hashable
        pairs = zip(keys, items[1::2], strict=True)
        return _map([item for pair in pairs if not isinstance(pair[0], dict | list | tuple) for item in pair])
    if len(found) != len(keys):
        raise ValueError("a map has the same key twice")
    return found
