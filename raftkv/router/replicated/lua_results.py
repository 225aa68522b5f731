"""Judges by a script's text whether its reply may hold stored data.

It follows values from the replies of commands, through variables, to each `return`, ignoring scopes and the order of
statements. Comparisons, lengths and differences hold no data. Nor does the state of a counter that the script updates,
or a declared key from which it removes nothing. Whatever it does not understand counts as data.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from typing import Final

from raftkv.router.replicated.pops import POP_NAMES, REMOVAL_NAMES

_MAX_SOURCE_BYTES: Final = 16 << 10
"""The scan runs on the event loop."""
_MAX_DEPTH: Final = 12
_MAX_TARGET_TOKENS: Final = 64
_TOKEN: Final = re.compile(
    rb"""(?:--)?\[(=*)\[.*?(?:\]\1\]|\Z)|--[^\n\r]*|(["'])(?:\\.|(?!\2).)*+\2?|\d[\w.]*|\w+|[=~<>]=|\.{2,3}|\S""",
    re.DOTALL,
)
_NAME: Final = re.compile(rb"[A-Za-z_]\w*")
_LITERAL: Final = re.compile(rb"""["'\d]|\[[=\[]|(?:nil|true|false)\Z""")
_DECLARED_KEY: Final = re.compile(rb"KEYS\[\d+\]")
_DATA: Final = b"?"
"""Stands for stored data among the names on which a value depends."""
_PURE: Final = frozenset(b"KEYS ARGV tonumber tostring type ipairs pairs unpack math string cjson cmsgpack".split())
_BLOCK_ENDS: Final = (b"", b";", b"end", b"else", b"elseif", b"until")
_KEEPING: Final = (b"and", b"or", b"..")
_LOSSY: Final = (b"==", b"~=", b"<", b">", b"<=", b">=", b"-")
_ARITHMETIC: Final = (b"+", b"*", b"/", b"%", b"^")
_COUNTERS: Final = frozenset(b"decr decrby incr incrby incrbyfloat".split())
_HASH_WRITES: Final = frozenset(b"hincrby hincrbyfloat hmset hset".split())
_READS_OF_ONE_KEY: Final = frozenset(b"get hget hgetall hmget lindex lrange smembers zrange zrangebyscore".split())
_WITHOUT_DATA: Final = frozenset(
    b"exists expire expireat hexists hlen hsetnx llen lpush persist pexpire pexpireat psetex pttl publish rpush sadd "
    b"scard set setex setnx sismember strlen time ttl type xlen zadd zcard zcount zincrby zrank zscore".split()
).union(_COUNTERS, _HASH_WRITES, REMOVAL_NAMES)
"""The commands that reply with a number or a status."""


class _NotUnderstood(Exception):
    """An expression is malformed, too deep, or defines a function."""


def may_return_data(source: bytes) -> bool:
    """Return whether a `return` in the Lua `source` may yield what a command has read or popped."""
    if len(source) > _MAX_SOURCE_BYTES:
        return True
    flow = _Flow([token[0] for token in _TOKEN.finditer(source) if not token[0].startswith(b"--")])
    seen, pending = set(), list(flow.returned)
    while pending:
        if (name := pending.pop()) not in seen:
            if name not in flow.assigned and name not in _PURE:
                return True
            seen.add(name)
            pending += flow.assigned[name]
    return False


class _Flow:
    """The names on which the `returned` values depend, and those from which each variable is `assigned`."""

    def __init__(self, tokens: list[bytes]) -> None:
        self._tokens, self._at = tokens, 0
        self._calls = {at: call for at in range(len(tokens)) if (call := self._call_at(at))}
        self._counters = {key for command, key in self._calls.values() if command in _COUNTERS}
        self._hashes = {key for command, key in self._calls.values() if command in _HASH_WRITES}
        if any(command == b"hdel" for command, _ in self._calls.values()):
            self._hashes.clear()
        self._kept = self._kept_keys()
        self.returned: set[bytes] = set()
        self.assigned: defaultdict[bytes, set[bytes]] = defaultdict(set)
        for at, token in enumerate(tokens):
            if token == b"return" and self._token(at + 1) not in _BLOCK_ENDS:
                self.returned |= self._values_at(at + 1, len(tokens)) - {b"{"}
            elif token in (b"=", b"in"):
                self._note_assignment(at)
            elif token == b"function":
                self._note_function(at)
            elif token == b"insert":  # table.insert(name, …)
                self.assigned[self._token(at + 2)].add(_DATA)

    def _token(self, at: int) -> bytes:
        return self._tokens[at] if 0 <= at < len(self._tokens) else b""

    def _call_at(self, at: int) -> tuple[bytes, bytes] | None:
        """Return the command and the text of the key, if a `redis.call` with a literal command begins here."""
        if self._tokens[at] != b"redis":
            return None
        match self._tokens[at + 1 : at + 16]:
            case [b".", b"call" | b"pcall", b"(", name, b"," | b")", *rest] if name[:1] in b"\"'":
                return name[1:-1].lower(), re.split(rb"[,)]", b"".join(rest))[0]
        return None

    def _kept_keys(self) -> set[bytes]:
        """Return the texts that certainly name a declared key from which the script removes nothing."""
        if self._tokens.count(b"call") + self._tokens.count(b"pcall") != len(self._calls):
            return set()
        declared = {key: key for _, key in self._calls.values() if _DECLARED_KEY.fullmatch(key)} | self._key_aliases()
        shrunk = set()
        for at, (command, key) in self._calls.items():
            if command in POP_NAMES or command in REMOVAL_NAMES:
                has_one_key = command not in (b"del", b"unlink") or self._token(at + (10 if b"[" in key else 7)) == b")"
                if key not in declared or not has_one_key:
                    return set()
                shrunk.add(declared[key])
        return {text for text, key in declared.items() if key not in shrunk} if shrunk else set()

    def _key_aliases(self) -> dict[bytes, bytes]:
        """Return the variables whose only assignment is ``local name = KEYS[n]``, with that key."""
        aliases, assignments = {}, Counter[bytes]()
        for at, token in enumerate(self._tokens):
            if token == b"=":
                name, key = self._token(at - 1), b"".join(self._tokens[at + 1 : at + 5])
                assignments[name] += 1
                if self._token(at - 2) == b"local" and _DECLARED_KEY.fullmatch(key):
                    aliases[name] = key
                    assignments[name] += self._token(at + 5) in _KEEPING
        return {name: key for name, key in aliases.items() if assignments[name] == 1}

    def _note_assignment(self, at: int) -> None:
        """Note the assignment whose `=` is here. Assigning to a field counts for the whole table."""
        targets, depth = [], 0
        for before in range(at - 1, at - _MAX_TARGET_TOKENS, -1):
            token = self._token(before)
            depth += (token == b"]") - (token == b"[")
            if depth == 0 and _NAME.fullmatch(token) and self._token(before - 1) != b".":
                targets.append(token)
                if self._token(before - 1) != b",":
                    break
            elif depth == 0 and token not in (b"[", b".", b",") and not _NAME.fullmatch(token):
                break
        else:
            self.returned.add(_DATA)
        values = self._values_at(at + 1, len(targets))  # "{" counts as data: any function may fill a table
        for target in targets:
            self.assigned[target] |= values

    def _note_function(self, at: int) -> None:
        """A named function adds nothing to its own `return` statements, which are all judged. Parameters may be data."""
        if self._token(at + 2) == b"(":
            self.assigned.setdefault(self._token(at + 1), set())
            at += 1
        while (token := self._token(at := at + 1)) not in (b"", b")", b"function"):
            self.assigned[token].add(_DATA)

    def _values_at(self, at: int, count: int) -> set[bytes]:
        """Return the names on which up to `count` expressions from here depend."""
        self._at = at
        try:
            names = self._expression(0)
            while (count := count - 1) > 0 and self._accept(b","):
                names |= self._expression(0)
        except _NotUnderstood:
            return {_DATA}
        return names

    def _accept(self, *tokens: bytes) -> bool:
        found = self._token(self._at) in tokens
        self._at += found
        return found

    def _expression(self, depth: int) -> set[bytes]:
        names: set[bytes] = set()
        while True:
            term, is_lossy = self._operand(depth), False
            while (operator := self._token(self._at)) in _LOSSY or operator in _ARITHMETIC:
                self._at += 1
                term |= self._operand(depth)
                is_lossy |= operator in _LOSSY
            if not is_lossy:
                names |= term
            if not self._accept(*_KEEPING):
                return names

    def _operand(self, depth: int) -> set[bytes]:
        start, token = self._at, self._token(self._at)
        if depth > _MAX_DEPTH or token == b"function":
            raise _NotUnderstood
        self._at += 1
        if token in (b"not", b"#", b"-"):
            self._operand(depth + 1)
            return set()
        if _LITERAL.match(token):
            return set()
        if token == b"{":
            return {b"{"} | self._enclosed(b"}", depth)
        if token != b"(" and not _NAME.fullmatch(token):
            raise _NotUnderstood
        head = self._enclosed(b")", depth) if token == b"(" else {token}
        arguments = self._suffixes(depth)
        if start not in self._calls:
            is_reply = token == b"redis" and self._token(start + 2) in (b"error_reply", b"status_reply")
            return arguments if is_reply else head | arguments
        command, key = self._calls[start]
        if command == b"set" and any(each[1:-1].lower() == b"get" for each in self._tokens[start : self._at]):
            return {_DATA}
        if (command == b"get" and key in self._counters) or (command in (b"hget", b"hmget") and key in self._hashes):
            return arguments
        if command in _WITHOUT_DATA:
            return set()
        return arguments if command in _READS_OF_ONE_KEY and key in self._kept else {_DATA}

    def _suffixes(self, depth: int) -> set[bytes]:
        """Read the fields, indexes and calls after a name."""
        names: set[bytes] = set()
        while True:
            if self._accept(b".", b":"):
                self._at += 1
            elif self._accept(b"("):
                names |= self._enclosed(b")", depth)
            elif self._accept(b"["):
                names |= self._enclosed(b"]", depth)
            elif self._accept(b"{"):
                names |= self._enclosed(b"}", depth)
            elif _LITERAL.match(self._token(self._at)):  # a string as the only argument
                self._at += 1
            else:
                return names

    def _enclosed(self, closer: bytes, depth: int) -> set[bytes]:
        """Read arguments, an index or the fields of a table."""
        names: set[bytes] = set()
        while not self._accept(closer):
            if self._token(self._at + 1) == b"=":
                self._at += 2
            names |= self._expression(depth + 1)
            if not self._accept(b",", b";") and self._token(self._at) != closer:
                raise _NotUnderstood
        return names
