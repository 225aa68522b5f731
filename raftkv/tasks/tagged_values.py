"""The stored form of an argument or result that has a Decimal, UUID, date or the like where no annotation covers it.

It is the byte 0xC1, which MessagePack never uses, and an array of the value and a problem. Each such part is an extension
that holds its `tagged_json`. The problem is empty unless a result has a member of an enum there, which has no tag.

Programs of release 2.0.0 refuse this form. It is written only from machine version 10 on, so that holding a cluster at
version 9 keeps them working.
"""

from datetime import timezone
from enum import Enum
from time import monotonic
from typing import Any, Final
from weakref import WeakKeyDictionary, WeakSet

from msgspec import msgpack

from raftkv.client.command import AnyCommand, about_node
from raftkv.client.protocol import hello_field
from raftkv.client.replies import as_is
from raftkv.client.url import DEFAULT_TIMEOUT_S
from raftkv.coordination.backend import RETRY_S, Backend
from raftkv.errors import InvalidArguments, Unavailable
from raftkv.kv.versions.numbers import OLDEST_LIVE_VERSION
from raftkv.objects.values import tagged_json
from raftkv.objects.values.untyped_parts import Leaf, encode_leaves
from raftkv.support.dates import datetime

PREFIX: Final = b"\xc1"
HELLO: Final[AnyCommand] = about_node(as_is, "HELLO")
_EXTENSION: Final = ord("!")
_SINCE_VERSION: Final = 10

_upgraded: Final[WeakSet[Backend]] = WeakSet()
_ask_again_s: Final[WeakKeyDictionary[Backend, float]] = WeakKeyDictionary()


def encode(split: object, converted: list[Leaf]) -> bytes:
    """Return the stored form of the result of `UntypedParts.split`."""
    problems = (str(leaf.refusal()) for leaf in converted if isinstance(leaf.part, Enum))
    return PREFIX + encode_leaves([split, next(problems, "")], _tagged)


def decode(data: bytes, kind: Any = Any, dec_hook: Any = None) -> tuple[Any, str]:
    """Return the value and the problem. Raise `ValueError` if they are malformed, or a typed place of `kind` has a tag."""
    return msgpack.Decoder(tuple[kind, str], dec_hook=dec_hook, ext_hook=_untagged).decode(data[1:])


def _tagged(leaf: Leaf) -> object:
    part = leaf.part
    if isinstance(part, datetime) and (offset := part.utcoffset()):  # as in `datetimes`, it keeps just the offset
        return msgpack.Ext(_EXTENSION, tagged_json.encode(part.replace(tzinfo=timezone(offset))))
    return msgpack.Ext(_EXTENSION, tagged_json.encode(part)) if leaf.form and not isinstance(part, Enum) else part


def _untagged(code: int, data: memoryview) -> object:
    return tagged_json.decode(bytes(data)) if code == _EXTENSION else msgpack.Ext(code, bytes(data))


def check_version(hello: Any) -> None:
    """Raise unless the node that has replied `hello` is at a machine version that allows this form.

    Raises:
        InvalidArguments: The cluster is still at the previous version.
        Unavailable: The node has not applied its cluster's first entry yet.
    """
    version: Any = hello_field(hello, b"machine_version")
    if version < OLDEST_LIVE_VERSION:
        raise Unavailable("the node does not know its cluster's machine version yet")
    if version < _SINCE_VERSION:
        raise InvalidArguments(
            f"a Decimal, UUID, date or time without an annotation needs machine version {_SINCE_VERSION}, and the "
            f"cluster is at {version}; annotate the argument, or finish the upgrade"
        )


async def require_version(backend: Backend) -> None:
    """Like `check_version`, but wait for a new cluster. Versions never decrease, so a backend is asked until it passes."""
    end_s = monotonic() + DEFAULT_TIMEOUT_S
    while backend not in _upgraded:
        hello = await backend.run(HELLO)
        try:
            check_version(hello)
            _upgraded.add(backend)
        except Unavailable:
            if monotonic() > end_s:
                raise
            await backend.sleep(RETRY_S)


async def is_upgraded(backend: Backend) -> bool:
    """Return whether `require_version` passes. A cluster that is held back is asked only every few seconds."""
    if monotonic() >= _ask_again_s.get(backend, 0):
        try:
            await require_version(backend)
        except InvalidArguments:
            _ask_again_s[backend] = monotonic() + DEFAULT_TIMEOUT_S
    return backend in _upgraded
