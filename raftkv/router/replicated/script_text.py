"""Judges by the command names in a script's text whether it may remove what it has read."""

from __future__ import annotations

import re
from typing import Final

from raftkv.kv.command import Kind
from raftkv.kv.commands.table import find_spec
from raftkv.router.replicated.pops import POP_NAMES, REMOVAL_NAMES

_TOKENS: Final = re.compile(rb"""(?:["']|\[\[)([a-z]{3,24})(?:["']|\]\])|\)""")
"""A string that may name a command, or the end of a call."""
_COMPUTED_CALL: Final = re.compile(rb"""redis\.p?call\s*\(\s*+(?!["'][\w.]+["']\s*[,)])""")
"""A call whose command is not a plain string."""
_OUT_OF_ORDER: Final = re.compile(rb"\b(?:function|for|while|repeat)\b")


def may_remove(source: bytes) -> bool:
    """Return whether the Lua `source` names a pop, may read and then remove, or computes the name of a command."""
    source = source.lower()
    if _COMPUTED_CALL.search(source):
        return True
    has_read = has_removed = in_set = False
    for token in _TOKENS.finditer(source):
        word = token[1]
        if word is None:
            in_set = False
        elif word in POP_NAMES or (in_set and word == b"get") or (has_read and word in REMOVAL_NAMES):
            return True
        else:
            in_set |= word == b"set"
            has_removed |= word in REMOVAL_NAMES
            has_read |= (spec := find_spec(word)) is not None and spec.kind is Kind.READ
    return has_read and has_removed and _OUT_OF_ORDER.search(source) is not None
