"""How a command is declared: `Family.declare`, and the builders of the `Spec`s that it collects.

A declaration holds every fact about a request that is known before parsing. The command table, access control, COMMAND
INFO, the router's batching and the command reference all derive from it. As in Redis, ACL categories follow from the
group and the flags, and the access to a key follows from its key flags. An invalid declaration fails at import.
"""

from collections.abc import Callable, Iterable, Mapping
from functools import cache
from typing import Final, TypedDict, Unpack

from msgspec import structs

from raftkv.errors import InvariantBroken
from raftkv.kv.command import CATEGORIES, Command, ConnectionCommand, Kind, Parser, Spec, Subcommand, Trait
from raftkv.kv.key_access import READ, WRITE, KeyFinder, KeyQuery, Keys, Request
from raftkv.kv.replies import CommandError

Positions = tuple[int, int, int]
"""The first key, the last key and the step between keys. A negative position counts from the end."""

NO_KEYS: Final = (0, 0, 0)
ONE_KEY: Final = (1, 1, 1)
TWO_KEYS: Final = (1, 2, 1)
ALL_KEYS: Final = (1, -1, 1)

NONDETERMINISTIC: Final = ("nondeterministic_output",)

COORDINATION: Final = "coordination"
"""The group of the commands on leases, locks, the registry and tasks. They mean the same in every database."""

_GROUP_CATEGORIES: Final = {
    **{group: group for group in ("bitmap", "connection", "hash", "hyperloglog", "list", "scripting", "set", "stream")},
    "generic": "keyspace",
    "geo": "geo",
    "sorted-set": "sortedset",
    "string": "string",
    "transactions": "transaction",
    **dict.fromkeys(("cluster", COORDINATION, "pubsub", "server"), ""),
}
_FLAG_CATEGORIES: Final = {
    "admin": "admin dangerous",
    "blocking": "blocking",
    "fast": "fast",
    "pubsub": "pubsub",
    "readonly": "read",
    "write": "write",
}
_OTHER_FLAGS: Final = (
    "allow_busy", "denyoom", "guard", "loading", "movablekeys", "no_async_loading", "no_auth", "no_mandatory_keys",
    "no_multi", "noscript", "skip_monitor", "skip_slowlog", "stale",
)  # fmt: skip
_KEY_FLAG_ACCESS: Final = {
    "access": READ,
    **dict.fromkeys(("insert", "update", "delete"), WRITE),
    **dict.fromkeys(("RO", "RW", "OW", "RM", "not_key", "variable_flags"), 0),
}


class Details(TypedDict, total=False):
    """The optional parts of a declaration. Those that are not described here are fields of `Spec`.

    Attributes:
        keys: the positions of the keys. The default is `ONE_KEY`, or `NO_KEYS` for a container, a coordination command
            or a command that the node answers.
        key_flags: Redis's key flags for the first key and, after a comma, for the others if they differ. `access` needs
            the permission to read the key; `insert`, `update` and `delete` need that to write it. The default is
            "RO access" for a read and "RW access update" for a write.
        find_keys: finds the keys if their positions or the access to them depend on the arguments. A coordination
            command without it is parsed and asked for its `named_keys`.
        categories: the ACL categories, instead of the group's. The flags add `read`, `write`, `admin`, `dangerous`,
            `blocking`, `pubsub`, and `fast` or else `slow`. A leading `-` removes one of those. Subcommands inherit
            them, and a container has categories of its own only if they are given.
        kind: the default is `Kind.READ` with the flag `readonly`, otherwise `Kind.WRITE`.
        subcommands: makes the command a container. HELP is added.
    """

    since: str
    keys: Positions
    counted_keys: int
    counted_step: int
    streams_from: int
    keyword_keys: tuple[tuple[bytes, int], ...]
    key_flags: str
    unlocated_keys: tuple[str, ...]
    find_keys: KeyFinder
    categories: str
    traits: Trait
    tips: tuple[str, ...]
    differs: str
    kind: Kind
    random: bool
    compose: Callable[[Request, Callable[[], int]], Command]
    members: Callable[[Request], Iterable[Request]]
    subcommands: tuple[Subcommand, ...]


class Family:
    """The commands that one module declares. `group` is their group in Redis's documentation."""

    def __init__(self, group: str) -> None:
        self.group = group
        self.specs: list[Spec] = []

    def declare(
        self,
        name: str,
        arity: int,
        flags: str,
        parse: Parser,
        summary: str,
        group: str = "",
        **details: Unpack[Details],
    ) -> None:
        """Declare a command. The arguments are those of `build_spec`, and `group` defaults to the family's."""
        self.specs.append(build_spec(name, arity, flags, parse, summary, group or self.group, **details))


def build_spec(
    name: str, arity: int, flags: str, parse: Parser, summary: str, group: str, **details: Unpack[Details]
) -> Spec:
    """Build an entry of the command table. `flags` is separated by spaces.

    Raises:
        InvariantBroken: the declaration has an unknown word, a key beyond the required arguments, or a trait that
            does not suit its kind.
    """
    words, subcommands = tuple(flags.split()), details.get("subcommands", ())
    kind = details.get("kind", Kind.READ if "readonly" in words else Kind.WRITE)
    keyless = subcommands or kind is Kind.CONNECTION or group == COORDINATION
    first, last, step = details.get("keys", NO_KEYS if keyless else ONE_KEY)
    if last >= abs(arity):
        raise InvariantBroken(f"{name} has too few arguments for a key at position {last}; declare its `keys`")
    traits = details.get("traits", _NO_TRAITS)
    if not _suits(kind is Kind.READ, traits):
        raise InvariantBroken(f"{traits} does not suit the {kind.value} command {name}; see `Trait`")
    find_keys = details.get("find_keys", _named_keys(parse) if group == COORDINATION else None)
    key_flags, key_access = _key_use(details.get("key_flags", ""), "readonly" in words)
    _check_words([group], _GROUP_CATEGORIES, "group")
    categories = details.get("categories", _GROUP_CATEGORIES[group])
    return Spec(
        name=name,
        arity=arity,
        kind=kind,
        parse=parse,
        summary=summary,
        group=group,
        since=details.get("since", ""),
        flags=words,
        categories=() if subcommands and "categories" not in details else _categories(categories, words),
        first_key=first,
        last_key=last,
        step=step,
        counted_keys=details.get("counted_keys", 0),
        counted_step=details.get("counted_step", 1),
        streams_from=details.get("streams_from", 0),
        keyword_keys=details.get("keyword_keys", ()),
        key_flags=key_flags,
        key_access=key_access if first or find_keys or "counted_keys" in details else None,
        unlocated_keys=details.get("unlocated_keys", ()),
        find_keys=find_keys,
        traits=traits,
        tips=details.get("tips", ()),
        differs=details.get("differs", ""),
        random=details.get("random", False),
        compose=details.get("compose"),
        members=details.get("members"),
        subcommands=tuple(_inheriting(one, categories) for one in (*subcommands, _HELP)) if subcommands else (),
    )


def node_spec(
    name: str, arity: int, summary: str, flags: str, group: str = "connection", **details: Unpack[Details]
) -> Spec:
    """Build the entry of a command that the receiving node answers itself (`router.frontend.commands`)."""
    details["kind"] = Kind.CONNECTION
    return build_spec(name, arity, flags, parse_unchanged, summary, group, **details)


def parse_unchanged(args: Request) -> Command:
    """Wrap a request, unparsed, for the node that holds the connection."""
    return ConnectionCommand(args[0].lower().decode("ascii"), tuple(args[1:]))


def subcommand(
    usage: str,
    arity: int,
    summary: str,
    flags: str = "",
    *,
    keys: Positions = NO_KEYS,
    key_flags: str = "",
    tips: tuple[str, ...] = (),
) -> Subcommand:
    """Build a `Subcommand`. Its name is the first word of `usage`, and its container gives it its categories."""
    words = tuple(flags.split())
    all_key_flags, key_access = _key_use(key_flags, "readonly" in words)
    return Subcommand(
        name=usage.partition(" ")[0].lower(),
        arity=arity,
        usage=usage,
        summary=summary,
        flags=words,
        first_key=keys[0],
        last_key=keys[1],
        step=keys[2],
        key_flags=all_key_flags,
        key_access=key_access if keys[0] else None,
        tips=tips,
    )


def tagged_classes(namespace: Mapping[str, object]) -> tuple[type[Command], ...]:
    """Return the commands that the module with this `namespace` defines and that can be logged: those with a tag."""
    return tuple(
        value
        for value in namespace.values()
        if type(value) is type(Command)
        and isinstance(value, type)
        and issubclass(value, Command)
        and value.__module__ == namespace["__name__"]
        and value.__struct_config__.tag is not None
    )


def _inheriting(one: Subcommand, categories: str) -> Subcommand:
    return structs.replace(one, categories=_categories(categories, one.flags))


def _named_keys(parse: Parser) -> KeyFinder:
    def find(query: KeyQuery) -> list[Keys]:
        try:
            return parse(query.request).named_keys(query.access)
        except CommandError:  # such a request is never executed
            return []

    return find


@cache
def _categories(declared: str, flags: tuple[str, ...]) -> tuple[str, ...]:
    """Return the ACL categories in Redis's order."""
    _check_words(flags, (*_FLAG_CATEGORIES, *_OTHER_FLAGS), "flag")
    _check_words(declared.replace("-", "").split(), CATEGORIES, "ACL category")
    words = " ".join([declared, *(_FLAG_CATEGORIES.get(flag, "") for flag in flags)]).split()
    if "fast" not in words or "-fast" in words:
        words.append("slow")
    return tuple(name for name in CATEGORIES if name in words and f"-{name}" not in words)


@cache
def _key_use(declared: str, readonly: bool) -> tuple[tuple[str, ...], tuple[int, int] | None]:
    """Return the key flags, and the access that they need to the first key and to the others."""
    key_flags = tuple((declared or ("RO access" if readonly else "RW access update")).split(", "))
    _check_words(" ".join(key_flags).split(), _KEY_FLAG_ACCESS, "key flag")
    needs = [sum({_KEY_FLAG_ACCESS[word] for word in each.split()}) for each in key_flags]
    return key_flags, None if declared == "not_key" else (needs[0], needs[-1])


@cache
def _suits(is_read: bool, traits: Trait) -> bool:
    """Return whether the traits may go together. The reply window would wait for ever for a read that it counted."""
    if not is_read:
        return not traits & (Trait.POINT_READ | Trait.VOLATILE)
    return Trait.EDITS_STRING not in traits and (Trait.POINT_READ in traits or Trait.RETURNS_VALUES not in traits)


def _check_words(words: Iterable[str], known: Iterable[str], what: str) -> None:
    if unknown := set(words).difference(known):
        raise InvariantBroken(f"unknown {what} {min(unknown)!r} in a declaration; use one of {', '.join(known)}")


_NO_TRAITS: Final = Trait(0)
_HELP: Final = subcommand("HELP", 2, "Print this text", "loading stale")
"""The node generates the reply from the command table."""
