"""`Obstacle`: the one reason why a node does not serve, for `/readyz`, systemd and the errors of an embedded node."""

from collections.abc import Mapping
from enum import Enum, auto
from types import MappingProxyType
from typing import NamedTuple


class Kind(Enum):
    """What keeps a node from serving. Of several, `Server.obstacle` reports the first."""

    REMOVED = auto()
    STARTING = auto()
    OLD_COPY = auto()
    NOT_ADMITTED = auto()
    BACKUP = auto()
    NO_CLUSTER = auto()
    """It waits for an initial member, `raftkv bootstrap` or a recovery to begin its cluster."""
    NO_MAJORITY = auto()
    DESCRIPTORS = auto()


class Obstacle(NamedTuple):
    """`unreachable` says what the node cannot reach, each with the reason. `advice` says what the operator can do."""

    kind: Kind
    reason: str
    unreachable: Mapping[str, str] = MappingProxyType({})
    advice: str = ""
