"""Per-view options of a client: read consistency, write acknowledgement level and load balancing.

Nodes store the first two per connection, and all views of a client share its connections. A call therefore sets its
options before its commands, unless the connection already has them, so no call inherits another call's options. Replies
count only if the node confirmed the options. Otherwise the connection is dropped.
"""

from copy import copy
from dataclasses import dataclass, replace
from typing import Final, Literal, Self, get_args

from raftkv.client.load_balancing import Policy, policy_of
from raftkv.client.url import LONGEST_TIMEOUT_S
from raftkv.errors import InvalidSettings

Reads = Literal["linearizable", "lease", "bounded", "session", "local"]
Writes = Literal["quorum", "all", "leader"]


@dataclass(frozen=True, slots=True)
class View:
    """The options of one view. `bound_ms` is the staleness limit of bounded reads. No `spread` means the leader."""

    reads: Reads = "linearizable"
    bound_ms: int = 0
    writes: Writes = "quorum"
    spread: Policy | None = None


DEFAULT_VIEW: Final = View()
"""The default options, which any Redis-compatible server supports."""

LINEARIZABLE: Final = (b"RAFTKV.READ", b"linearizable")
QUORUM: Final = (b"RAFTKV.ACK", b"quorum")


class ConnectionOptions:
    """The options last set on one connection, initially the server's defaults."""

    __slots__ = ("reads", "writes")

    def __init__(self) -> None:
        self.reads: tuple[bytes, ...] = LINEARIZABLE
        self.writes: tuple[bytes, ...] = QUORUM


class SessionIndex:
    """The log index that a session read must wait for.

    `index` covers all the client's writes and session reads. While it is None, the next session read is linearizable,
    which is at least as strong, and learns the index.

    The client requests the index after its commands, but only once session reads are in use. `lost` counts the replies
    that came without an index. An index requested before such a reply may not cover that write.
    """

    __slots__ = ("index", "lost")

    def __init__(self) -> None:
        self.index: int | None = None
        self.lost = 0

    def lose(self) -> None:
        """Record a write or session read whose log index is unknown."""
        self.index = None
        self.lost += 1

    def learn(self, index: int, lost: int) -> None:
        """Record a reported `index`. `lost` is the value of `self.lost` when the index was requested."""
        if self.index is not None or lost == self.lost:
            self.index = max(index, self.index or 0)


def reads_request(view: View, session_index: SessionIndex) -> tuple[bytes, ...]:
    """Return the RAFTKV.READ command that sets the view's read consistency."""
    match view.reads:
        case "bounded":
            return b"RAFTKV.READ", b"bounded", b"%d" % view.bound_ms
        case "session":
            return (
                LINEARIZABLE
                if session_index.index is None
                else (b"RAFTKV.READ", b"session", b"%d" % session_index.index)
            )
        case _:
            return b"RAFTKV.READ", view.reads.encode()


def writes_request(view: View, attempt_timeout_s: float) -> tuple[bytes, ...]:
    """Return the RAFTKV.ACK command that sets the view's acknowledgement level.

    For ``all``, the node waits 80% of `attempt_timeout_s`, so that its reply arrives before the client gives up.
    """
    if view.writes == "all":
        return b"RAFTKV.ACK", b"all", b"%d" % max(1, int(attempt_timeout_s * 800))
    return b"RAFTKV.ACK", view.writes.encode()


class Views:
    """Methods that return a view: a copy of the client with other options and the same connections."""

    _view: View

    def reading(self, level: Reads, seconds: float | None = None) -> Self:
        """Return a view with another read consistency: ``client.reading("local").get("k")``.

        The levels, from strongest to cheapest:

        - ``linearizable`` (default): sees every write that a majority acknowledged before the read.
        - ``lease``: the same, provided that the nodes' clocks run at about the same rate.
        - ``bounded``: sees every write acknowledged at least `seconds` earlier.
        - ``session``: sees this client's own writes, and nothing older than its earlier session reads.
        - ``local``: sees whatever the connected node has applied.

        A ``session`` read sees the writes of all the client's threads and views, on any node and after a failover.
        Reads in a transaction are always linearizable.

        Args:
            level: One of the levels above.
            seconds: The maximum staleness. Required for ``bounded`` and not allowed otherwise.

        Raises:
            InvalidSettings: The level is unknown, or `seconds` is missing, not allowed or out of range.
        """
        if level not in get_args(Reads):
            raise InvalidSettings(f"unknown read level {level!r}; choose from {', '.join(get_args(Reads))}")
        if (level == "bounded") != (seconds is not None):
            raise InvalidSettings("seconds is required for bounded reads and not allowed for other levels")
        if seconds is not None and not 0 <= seconds <= LONGEST_TIMEOUT_S:
            raise InvalidSettings(f"seconds is {seconds}; it must be from 0 to {LONGEST_TIMEOUT_S:g}")
        return self._viewed(replace(self._view, reads=level, bound_ms=int((seconds or 0) * 1000)))

    def writing(self, ack: Writes) -> Self:
        """Return a view with another write acknowledgement level: ``client.writing("all").set("k", "v")``.

        - ``quorum`` (default): a majority of the voters has the write on disk.
        - ``all``: all voters and standbys have it. `UnderReplicated` means that the write was applied but did not reach
          all of them in time.
        - ``leader``: the leader has it. This applies only to an unconditional SET or an MSET that is the only command
          of its call, and other writes use ``quorum``. The write is lost if the leader fails before replicating it. It
          is sent without a session, so a broken connection raises `Uncertain`.

        Raises:
            InvalidSettings: `ack` is not one of these levels.
        """
        if ack not in get_args(Writes):
            raise InvalidSettings(f"unknown acknowledgement level {ack!r}; choose from {', '.join(get_args(Writes))}")
        return self._viewed(replace(self._view, writes=ack))

    def spreading(self, policy: str) -> Self:
        """Return a view that balances reads over all nodes: ``client.spreading("round-robin").get("k")``.

        Writes, and pipelines that contain a write, always go to the leader. A node that fails, lags or is many times
        slower than the fastest node is skipped until a trial read succeeds, and its unanswered reads are retried
        elsewhere. The wait between trials grows from 1 second to 4.

        The policies choose the node of the next read:

        - ``round-robin`` takes each node in rotation, and ``random`` takes a random node.
        - ``least-latency`` takes the recently faster of two random nodes.
        - ``weighted`` takes each node in proportion to its weight. The default weight is 1, and 0 makes a node the last
          resort.
        - ``near`` takes the named nodes in rotation, or the other nodes if none of those is available.

        Name nodes by the addresses that they advertise, as ``CLUSTER SLOTS`` shows them, or without discovery by the
        addresses in the URL. Unknown names are ignored. To spread all the reads of a client, add ``?spread=POLICY`` to
        its URL.

        Args:
            policy: ``round-robin``, ``random``, ``least-latency``, ``weighted:10.0.0.1=3,10.0.0.2=1``,
                ``near:10.0.0.1,10.0.0.2``, or ``leader`` (the default) for no load balancing.

        Raises:
            InvalidSettings: The policy is unknown or malformed.
        """
        return self._viewed(replace(self._view, spread=policy_of(policy)))

    def _viewed(self, view: View) -> Self:
        client = copy(self)
        client._view = view
        return client
