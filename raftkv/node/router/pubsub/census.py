"""Counts the subscribers of the whole cluster: PUBSUB, and the peers' share of the reply to PUBLISH.

Scripts call this from a worker thread, so it iterates only over copies of the tables.
"""

from collections.abc import Callable, Mapping, Sequence, Sized
from itertools import chain
from typing import Final

from raftkv.codec.peer_messages import Namespace
from raftkv.kv.algorithms.glob import Pattern
from raftkv.kv.arguments import printable
from raftkv.kv.replies import Reply, fail
from raftkv.node.router.pubsub.peers import PeerSubscribers

MAX_PATTERN_BYTES: Final = 4096
"""The longest pattern. Every published message may have to be matched against it."""

MATCHING_STEPS: Final = 1 << 28
"""The most steps for matching one channel against all patterns: a few hundred milliseconds."""

SUBCOMMANDS: Final = ("channels", "numpat", "numsub", "shardchannels", "shardnumsub")


class Census:
    """Adds up the subscribers of this node and of its peers.

    Args:
        local: this node's subscribers, by namespace and name.
        remote: returns those of the peers.
        is_per_node: returns whether PUBSUB leaves the peers out.
    """

    def __init__(
        self,
        local: Mapping[Namespace, Mapping[bytes, Sized]],
        remote: Callable[[], list[PeerSubscribers]],
        is_per_node: Callable[[], bool],
    ) -> None:
        self._local = local
        self._remote = remote
        self._is_per_node = is_per_node

    def remote_deliveries(self, channel: bytes, shard: bool) -> int:
        """Return how many deliveries a message has on other nodes. Patterns count up to `MATCHING_STEPS` in total."""
        total, steps = 0, 0
        for peer in self._remote():
            total += peer.counts[Namespace.SHARD if shard else Namespace.CHANNEL].get(channel, 0)
            steps += peer.pattern_bytes * (len(channel) + 1)
            if peer.patterns and not shard and steps <= MATCHING_STEPS:
                counts, patterns = peer.counts[Namespace.PATTERN], peer.patterns.copy()
                total += sum(counts.get(name, 0) for name, pattern in patterns.items() if pattern.matches(channel))
        return total

    def answer(self, subcommand: bytes, args: Sequence[bytes]) -> Reply:
        """Execute one of `SUBCOMMANDS`, spelled in any case, or raise `CommandError`."""
        name = subcommand.lower()
        if name == b"numpat":
            return len(self._names(Namespace.PATTERN))
        namespace = Namespace.SHARD if name.startswith(b"shard") else Namespace.CHANNEL
        if name.endswith(b"numsub"):
            local, remote = self._local[namespace], [peer.counts[namespace] for peer in self._listed()]
            counts = [len(local.get(one, ())) + sum(peer.get(one, 0) for peer in remote) for one in args]
            return [item for pair in zip(args, counts, strict=True) for item in (pair[0], pair[1])]
        if len(args) > 1:
            fail(f"unknown subcommand or wrong number of arguments for '{printable(subcommand)}'. Try PUBSUB HELP.")
        if args and len(args[0]) > MAX_PATTERN_BYTES:
            fail(f"a pattern has at most {MAX_PATTERN_BYTES} bytes")
        pattern = Pattern(args[0]) if args else None
        return [channel for channel in self._names(namespace) if pattern is None or pattern.matches(channel)]

    def _listed(self) -> list[PeerSubscribers]:
        return [] if self._is_per_node() else self._remote()

    def _names(self, namespace: Namespace) -> dict[bytes, None]:
        """Return the distinct names that have subscribers."""
        tables = [list(self._local[namespace]), *(list(peer.counts[namespace]) for peer in self._listed())]
        return dict.fromkeys(chain.from_iterable(tables))
