"""The keys, ranges and channels that a request touches, as its command declares them (`kv.commands.declaration`)."""

from collections.abc import Iterable

from raftkv.kv.command import Spec, Subcommand
from raftkv.kv.commands.table import keys_of
from raftkv.kv.key_access import KeyQuery, Keys, Owners, Request


def keys_in(spec: Spec, shown: Spec | Subcommand, request: Request, user: bytes, owners: Owners | None) -> list[Keys]:
    """Return the keys that `request` touches, without those of the commands that it wraps.

    `shown` is `spec` or its subcommand. What an id refers to is looked up in `owners`; an unknown one may refer to any
    key.
    """
    if shown.key_access is None:
        return []
    first, others = shown.key_access
    if spec.find_keys is not None:
        return spec.find_keys(KeyQuery(request, first, user, owners))
    return [Keys(key, others if place else first) for place, key in enumerate(keys_of(shown, request))]


def channels_in(name: str, request: Request) -> Request:
    """Return the channels that the command `name` publishes or subscribes to. For PSUBSCRIBE they are patterns."""
    if name in ("publish", "spublish"):
        return request[1:2]
    return request[1:] if name in ("subscribe", "ssubscribe", "psubscribe") else ()


def wrapped_in(spec: Spec, request: Request) -> Iterable[Request]:
    """Return the requests inside a request of the command `spec`."""
    return () if spec.members is None else spec.members(request)
