"""Decodes lists of logged commands as each machine version knows them.

A version knows the commands whose `since_version` is not above it. In a version 1 entry a newer command is as
unreadable as it is to release 0.1.0, so that both releases reject it alike. From version 2 on, a tag that this program
does not know stops the node instead:
another replica may know it, and skipping it here would make the two diverge.
"""

from collections.abc import Iterable
from typing import Any, Final, Union, cast

import msgspec
from msgspec import Struct

from raftkv.errors import UnknownFormat
from raftkv.kv.command import Command, Read, Write
from raftkv.kv.versions import FIRST_VERSION, MACHINE_VERSION
from raftkv.kv.versions.rules import RULES

Decoder = msgspec.msgpack.Decoder[list[Read | Write]]


class _Tagged(Struct, array_like=True):
    """Any command: its fields are skipped."""

    tag: int


_tags_decoder: Final = msgspec.msgpack.Decoder(list[_Tagged])


class _Decoders(dict[int, Decoder]):
    """The decoder of each machine version. Those of older versions take a few milliseconds each, on first use."""

    def __init__(self, classes: tuple[type[Command], ...]) -> None:
        self._classes = classes
        self.__missing__(MACHINE_VERSION)

    def __missing__(self, version: int) -> Decoder:
        if not FIRST_VERSION <= version <= MACHINE_VERSION:
            raise KeyError(version)
        return self.setdefault(version, _decoder([each for each in self._classes if each.since_version <= version]))


def decoders_by_version(classes: tuple[type[Command], ...]) -> dict[int, Decoder]:
    """Return, for each machine version, a decoder for lists of the `classes` that it knows."""
    return _Decoders(classes)


def _decoder(classes: list[type[Command]]) -> Decoder:
    known = _union(each if each.wraps is None else _wrapper(each, each.wraps, classes) for each in classes)
    return msgspec.msgpack.Decoder(cast("type[list[Read | Write]]", list[known]))  # type: ignore[valid-type]


def _wrapper(generic: Any, base: type[Command], classes: list[type[Command]]) -> Any:
    """Return the type of the wrapper `generic` around any of `classes` that derives from `base` and may be wrapped."""
    return generic[_union(each for each in classes if issubclass(each, base) and each.per_database)]


def _union(types: Iterable[Any]) -> Any:
    return Union[tuple(types)]  # noqa: UP007  # built at run time


def unknown_tag(data: bytes, classes: Iterable[type[Command]]) -> int | None:
    """Return the first tag in `data` that none of `classes` has; None if there is none, or `data` is not a list of
    tagged arrays.

    Raises:
        RecursionError: `data` is nested deeper than the stack allows.
    """
    try:
        commands = _tags_decoder.decode(data)
    except msgspec.DecodeError, UnicodeDecodeError:
        return None
    known = {each.__struct_config__.tag for each in classes}
    return next((command.tag for command in commands if command.tag not in known), None)


def stop_at_unknown(data: bytes, classes: Iterable[type[Command]], version: int) -> None:
    """Check commands of an entry of `version` that could not be decoded.

    Raises:
        UnknownFormat: one of them has a tag that none of `classes` has, and the version is 2 or higher.
        RecursionError: as `unknown_tag`.
    """
    if RULES[version].stops_at_unknown and (tag := unknown_tag(data, classes)) is not None:
        raise UnknownFormat(
            f"upgrade raftkv: an entry of machine version {version} holds command {tag}, "
            "which this release does not know"
        )
