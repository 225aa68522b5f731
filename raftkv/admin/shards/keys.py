"""Helps commands that handle many keys with the rule that one request stays within one slot."""

from collections.abc import Sequence
from functools import cache

from raftkv.client import Client
from raftkv.errors import ReplyError
from raftkv.support.slots import SLOTS, routing_slot, slot_of


def is_cross_slot(error: BaseException) -> bool:
    """Return whether a request was refused, without any effect, because its keys are in different slots."""
    return isinstance(error, ReplyError) and error.code == "CROSSSLOT"


def revisions_of(client: Client[bytes], keys: Sequence[bytes]) -> list[int]:
    """Return the revisions of `keys`, which may be in any slots."""
    try:
        return [*client.execute("RAFTKV.REVISIONS", *keys)]
    except ReplyError as error:
        if not is_cross_slot(error):
            raise
    pipeline = client.pipeline()
    for key in keys:
        pipeline.add("RAFTKV.REVISIONS", key)
    return [revision for [revision] in pipeline.execute()]


def name_beside(key: bytes, suffix: bytes) -> bytes:
    """Return a name in the slot of `key` that ends with `suffix`. It begins like the key, for the sake of ACL patterns."""
    slot, start = routing_slot(key), key[:1024]
    tag = hash_tag(slot).encode() + b":"
    names = (head + suffix for head in (start + b":", start + b":" + tag, start.partition(b"{")[0] + tag))
    return next(name for name in names if routing_slot(name) == slot)


def hash_tag(slot: int) -> str:
    """Return a hash tag of `slot`, with its braces."""
    return f"{{{_tags()[slot]}}}"


@cache
def _tags() -> dict[int, int]:
    """Return a number for each slot whose digits hash to it."""
    return {slot_of(b"%d" % number): number for number in range(7 * SLOTS)}
