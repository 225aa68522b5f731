"""The rules of ACL SETUSER: parsing, applying and describing them. Errors have Redis's texts.

The receiving node calls `parse`, which checks the names of commands and replaces each password with its hash. So no
password enters the log. Replicas call `apply`, which is a machine rule and knows no command.
"""

import re
from collections.abc import Iterator, Sequence
from typing import Final, NoReturn

from msgspec.structs import replace

from raftkv.kv.acl.redis_names import is_redis_rule
from raftkv.kv.acl.users import (
    ALL_CHANNELS,
    ALL_COMMANDS,
    ALL_KEYS,
    Selector,
    User,
    password_hash,
)
from raftkv.kv.arguments import printable
from raftkv.kv.command import CATEGORIES, Spec
from raftkv.kv.key_access import READ, READ_WRITE, WRITE
from raftkv.kv.replies import fail

MAX_RULE_BYTES: Final = 4096
MAX_PASSWORD_BYTES: Final = 4096

_HASH: Final = re.compile(rb"[0-9a-f]{64}")
_KEY_RULE: Final = re.compile(rb"(?:%([RWrw]+))?~(.*)", re.DOTALL)
_BLANK: Final = re.compile(rb"[\s\0]")
_SYNONYMS: Final = {b"allkeys": b"~*", b"allchannels": b"&*", b"allcommands": b"+@all", b"nocommands": b"-@all"}
_USER_WORDS: Final = (b"on", b"off", b"nopass", b"resetpass", b"reset", b"clearselectors")
_ALL_DATABASES: Final = b"alldbs"
_IGNORED_WORDS: Final = (b"sanitize-payload", b"skip-sanitize-payload", _ALL_DATABASES)
"""RESTORE always checks its payload, and a user's rules hold in all databases."""
_KEY_PREFIXES: Final = {READ: b"%R~", WRITE: b"%W~", READ_WRITE: b"~"}

_SYNTAX: Final = "Syntax error"
_UNKNOWN: Final = "Unknown command or category name in ACL"
_AFTER_ALL: Final = (
    "Adding a pattern after the * pattern (or the 'all{0}' flag) is not valid and does not have any effect. "
    "Try 'reset{0}' to start with an empty list of {1}"
)


def _shown(rule: bytes) -> str:
    return printable(re.sub(rb"(?s)([<>]).+", rb"\1(redacted)", rule[:128], count=1))


def _refuse(rule: bytes, reason: str) -> NoReturn:
    fail(f"Error in ACL SETUSER modifier '{_shown(rule)}': {reason}")


# Parsing.


def parse(arguments: Sequence[bytes], specs: dict[str, Spec]) -> tuple[bytes, ...]:
    """Return the rules in `arguments` in the form that `apply` takes. `specs` is the command table.

    Raises:
        CommandError: a rule is invalid.
    """
    parsed = []
    for rule in _with_whole_selectors(arguments):
        word, sign, rest = rule.lower(), rule[:1], rule[1:]
        if sign in (b">", b"<"):
            if len(rest) > MAX_PASSWORD_BYTES:
                _refuse(rule, f"a password has at most {MAX_PASSWORD_BYTES} bytes")
            parsed.append((b"#" if sign == b">" else b"!") + password_hash(rest))
        elif sign in (b"#", b"!"):
            if not _HASH.fullmatch(rest):
                reason = "must be exactly 64 characters and contain only lowercase hexadecimal characters"
                _refuse(rule, f"The password hash {reason}")
            parsed.append(rule)
        elif word in _USER_WORDS:
            parsed.append(word)
        elif sign == b"(":
            inner = [one for one in rest[:-1].split() if one.lower() != _ALL_DATABASES]
            parsed.append(b"(%b)" % b" ".join(_permission(one, rule, specs) for one in inner))
        elif rule and word not in _IGNORED_WORDS:
            parsed.append(_permission(rule, rule, specs))
    return tuple(parsed)


def _with_whole_selectors(arguments: Sequence[bytes]) -> Iterator[bytes]:
    """Yield the rules. A selector may be spread over several arguments."""
    opened: list[bytes] = []
    for argument in arguments:
        if not opened and not argument.startswith(b"("):
            yield argument
            continue
        opened.append(argument)
        if argument.endswith(b")"):
            yield b" ".join(opened)
            opened.clear()
    if opened:
        fail(f"Unmatched parenthesis in acl selector starting at '{_shown(opened[0])}'.")


def _permission(rule: bytes, whole: bytes, specs: dict[str, Spec]) -> bytes:
    """Parse a rule about commands, keys or channels. Errors show `whole`."""
    if len(rule) > MAX_RULE_BYTES:
        _refuse(whole, f"a rule has at most {MAX_RULE_BYTES} bytes")
    word = rule.lower()
    if word in _SYNONYMS or word in (b"resetkeys", b"resetchannels"):
        return _SYNONYMS.get(word, word)
    if rule[:1] not in (b"+", b"-"):
        if _BLANK.search(rule) or not (rule.startswith(b"&") or _KEY_RULE.fullmatch(rule)):
            _refuse(whole, _SYNTAX)
        return rule
    if not _BLANK.search(rule) and is_redis_rule(word.decode("latin-1")):
        return word
    name, bar, argument = word[1:].decode("latin-1").partition("|")
    spec = specs.get(name)
    if "|" in argument and spec is not None and spec.subcommands:
        _refuse(whole, "Allowing first-arg of a subcommand is not supported")
    if bar and not argument and spec is not None and rule.startswith(b"+"):
        _refuse(whole, _SYNTAX)
    if spec is None:
        known = not bar and name.startswith("@") and name[1:] in ("all", *CATEGORIES)
    elif spec.subcommands:
        known = not bar or any(one.name == argument for one in spec.subcommands)
    else:
        known = not bar or (rule.startswith(b"+") and "|" not in argument and not _BLANK.search(rule))
    return word if known else _refuse(whole, _UNKNOWN)


# Applying.


def apply(user: User, rules: Sequence[bytes]) -> User:
    """Return `user` as the parsed `rules` change it.

    Raises:
        CommandError: a rule does not fit the user.
    """
    for rule in rules:
        sign, rest = rule[:1], rule[1:]
        if rule in (b"on", b"off"):
            user = replace(user, enabled=rule == b"on")
        elif rule in (b"nopass", b"resetpass"):
            user = replace(user, nopass=rule == b"nopass", passwords=())
        elif rule == b"reset":
            user = User(user.name)
        elif rule == b"clearselectors":
            user = replace(user, selectors=user.selectors[:1])
        elif sign == b"#":
            user = replace(user, nopass=False, passwords=tuple(dict.fromkeys((*user.passwords, rest))))
        elif sign == b"!":
            if rest not in user.passwords:
                _refuse(b"<" + rest, "The password you are trying to remove from the user does not exist")
            user = replace(user, passwords=tuple(one for one in user.passwords if one != rest))
        elif sign == b"(":
            selector = Selector()
            for one in rest[:-1].split():
                selector = _changed(selector, one, rule)
            user = replace(user, selectors=(*user.selectors, selector))
        else:
            user = replace(user, selectors=(_changed(user.selectors[0], rule, rule), *user.selectors[1:]))
    return user


def _changed(selector: Selector, rule: bytes, whole: bytes) -> Selector:
    if rule in (b"+@all", b"-@all"):
        return replace(selector, commands=ALL_COMMANDS if rule == b"+@all" else ())
    if rule[:1] in (b"+", b"-"):
        kept = tuple(one for one in selector.commands if rule[1:] not in (one[1:], one[1:].partition(b"|")[0]))
        changes_nothing = kept == (ALL_COMMANDS if rule.startswith(b"+") else ())
        return replace(selector, commands=kept if changes_nothing else (*kept, rule))
    if rule in (b"~*", b"resetkeys"):
        return replace(selector, keys=ALL_KEYS if rule == b"~*" else ())
    if rule in (b"&*", b"resetchannels"):
        return replace(selector, channels=ALL_CHANNELS if rule == b"&*" else ())
    if rule.startswith(b"&"):
        if selector.channels == ALL_CHANNELS:
            _refuse(whole, _AFTER_ALL.format("channels", "channels"))
        return replace(selector, channels=tuple(dict.fromkeys((*selector.channels, rule[1:]))))
    found = _KEY_RULE.fullmatch(rule) or _refuse(whole, _SYNTAX)
    if selector.keys == ALL_KEYS:
        _refuse(whole, _AFTER_ALL.format("keys", "patterns"))
    letters, keys = (found[1] or b"RW").upper(), dict(selector.keys)
    keys[found[2]] = keys.get(found[2], 0) | READ * (b"R" in letters) | WRITE * (b"W" in letters)
    return replace(selector, keys=tuple(keys.items()))


# Describing.


def flags_of(user: User) -> list[bytes]:
    """Return the flags of `user`."""
    return [b"on" if user.enabled else b"off", *[b"nopass"] * user.nopass]


def fields_of(selector: Selector) -> dict[bytes, bytes]:
    """Return the rules of `selector` as ACL GETUSER shows them."""
    start = () if selector.commands[:1] == ALL_COMMANDS else (b"-@all",)
    return {
        b"commands": b" ".join((*start, *selector.commands)),
        b"keys": b" ".join(_KEY_PREFIXES[access] + pattern for pattern, access in selector.keys),
        b"channels": b" ".join(b"&" + pattern for pattern in selector.channels),
    }


def describe(user: User) -> bytes:
    """Return the line of `user` in ACL LIST. Its rules recreate the user."""
    root, *others = map(_described, user.selectors)
    passwords = (b"#" + one for one in user.passwords)
    return b" ".join((b"user", user.name, *flags_of(user), *passwords, root, *(b"(%b)" % one for one in others)))


def _described(selector: Selector) -> bytes:
    fields = fields_of(selector)
    reset = b"" if selector.channels == ALL_CHANNELS else b"resetchannels"
    return b" ".join(filter(None, (fields[b"keys"], reset, fields[b"channels"], fields[b"commands"])))
