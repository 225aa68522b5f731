"""What the setting `emulate_redis` changes in replies, apart from tracking (`router.tracking`).

Invariant: the setting belongs to one node, so it changes replies only as they leave that node, never in an entry.
"""

from collections.abc import Iterable
from typing import Final

from raftkv.kv.replies import Reply
from raftkv.node.router.interfaces import NodeFacts, ReplicaInterface

REDIS_VERSION: Final = "7.0.15"
"""The Redis version whose behaviour a node matches by default."""

NO_CLUSTER: Final = "This instance has cluster support disabled"

_CONSUMER: Final = {b"name", b"pending", b"idle"}
_FULL_CONSUMER: Final = {b"name", b"seen-time", b"pel-count", b"pending"}


def redis_version(*, emulates_redis: bool) -> str:
    """Return the version that INFO, HELLO and Lua report."""
    return "7.4.0" if emulates_redis else REDIS_VERSION


def hides_cluster(replica: ReplicaInterface, facts: NodeFacts) -> bool:
    """Return whether this node answers as a Redis without cluster support."""
    return facts.emulates_redis and replica.machine.shards is None


def add_active_times(replies: Iterable[Reply]) -> None:
    """Add the fields of Redis 7.2 to the consumers in the replies to XINFO, also inside a reply to EXEC.

    A read that finds nothing does not update a consumer here, so it was last active when it was last seen.
    """
    for reply in replies:
        if type(reply) is list:
            add_active_times(reply)
        elif type(reply) is not dict:
            continue
        elif reply.keys() == _CONSUMER and isinstance(reply[b"idle"], int):  # the values of a hash are strings
            reply[b"inactive"] = reply[b"idle"]
        elif reply.keys() == _FULL_CONSUMER and isinstance(reply[b"seen-time"], int):
            later = {name: reply.pop(name) for name in list(reply)[2:]}
            reply[b"active-time"] = reply[b"seen-time"]
            reply.update(later)
        else:
            add_active_times((reply.get(b"groups"), reply.get(b"consumers")))
