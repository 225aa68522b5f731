"""The simulated clients: they send requests and check every reply against the model of the committed log.

Each client has one connection at a time, to any node, and sends pipelines of commands. When its node dies, it connects
to another. Replies are checked at the moment they leave the node:

- An acknowledged write took effect once, with this reply, after every operation that had finished when it was sent.
- A read returns the state at an index that is at least that of every operation finished when it was sent, and at least
  the newest index that its connection has seen. The checker picks the smallest such index, which constrains later
  operations least. A history therefore passes exactly if it has a linearization in log order.
- A read on a READONLY connection returns some state, and never an older one than before. A bounded or session read
  returns a state within its age limit, or at or after the index that the client named.
- A command that was refused with a definite error never takes effect.
- Replies come in the order of the requests.
- A list element is returned by at most one pop, and only if it was removed. Each that was removed is returned, with
  the exceptions of `sim.checkers.pops`.
- A counter lies between the number of acknowledged increments and the number of increments sent.
- A connection sees only the keys of its database.
- A transaction is atomic and replies as the model does. The total of all accounts stays 0 (`sim.workloads.bank`).
"""

import random
from collections import Counter
from collections.abc import Collection

from msgspec import Struct

from raftkv.kv.commands.functions import NO_FUNCTION
from raftkv.kv.replies import NO_ARRAY, OK, Failure, Reply, Simple
from raftkv.kv.versions.rules import RULES
from raftkv.sim.checkers.invariants import ClusterChecker
from raftkv.sim.checkers.model import TAG
from raftkv.sim.checkers.model_collections import READS, elements_of, normal
from raftkv.sim.checkers.model_databases import qualified
from raftkv.sim.checkers.model_deferrals import lacked_space
from raftkv.sim.checkers.model_functions import is_after_reset
from raftkv.sim.checkers.model_values import value_of_reply
from raftkv.sim.checkers.pops import PopChecker
from raftkv.sim.env.clock import Schedule
from raftkv.sim.env.interpreter import ADD, ENDLESS, LIBRARY, TAKE
from raftkv.sim.env.rng import FastRandom
from raftkv.sim.node import SimNode
from raftkv.sim.trace import Trace, Violation
from raftkv.sim.workloads import long_names, shared_connections
from raftkv.sim.workloads.bank import ACCOUNTS, Transfer, audit, scripted_transfer, total_balance
from raftkv.sim.workloads.client_library import LibraryClient, Nodes, check_shared, new_core
from raftkv.sim.workloads.hashes_and_sets import draw, draw_combined

_SLOWEST_CLOCK = 1.3
"""The factor by which an interval may really be longer than a node with a slow clock measures."""
_ANY_AGE_US = 1 << 62

_DEFINITE = {"CLUSTERDOWN", "OVERLOADED"}

_NEWER_COMMANDS = (b"EVAL", b"FCALL", b"FUNCTION", b"GEOADD", b"HGETDEL", b"HGETEX", b"HSETEX", b"MSETEX")
"""Those that version 1 lacks."""


class Load(Struct, frozen=True, kw_only=True):
    """The client load of a seed."""

    clients: int = 6
    keys: int = 4
    counters: int = 2
    pipeline: int = 6
    think_us: tuple[int, int] = (1_000, 60_000)
    bursts: int = 0
    """If not 0, a client sends this many pipelines at once, and then pauses for as many think times."""
    hot: float = 0.0
    """The fraction of commands that go to the first key."""
    retry: float = 0.0
    """The probability that a client sets a key again, on a new connection, after a SET with an unknown outcome."""
    value_bytes: tuple[int, int] = (0, 64)
    readonly: float = 0.1
    """The fraction of connections that send READONLY."""
    relaxed: float = 0.0
    """The fraction of other connections that request lease, bounded or session reads (`router.consistency`)."""
    leave: float = 0.02
    """The probability that a client disconnects before a pipeline, even if replies are outstanding."""
    ttl_ms: tuple[int, int] = (20, 1_500)
    libraries: int = 0
    """The number of programs that use the client library, in addition to `clients`."""
    failing: float = 0.0
    """The fraction of commands that usually fail when applied: INCR of a key that holds text."""
    lists: float = 0.0
    """The fraction of the remaining commands that use lists."""
    transfers: float = 0.0
    """The fraction of pipelines that start a transfer between two accounts, or an audit of all accounts."""
    sorted_sets: float = 0.0
    """The fraction of the remaining commands that use sorted sets."""
    expiring_pairs: float = 0.0
    """The fraction of the SETs with a TTL that are an MSETEX of two keys instead."""
    edits: float = 0.0
    """The fraction of the remaining commands that overwrite part of a string or append to it."""
    places: bool = False
    """Whether members of sorted sets are also added with GEOADD."""
    scripts: float = 0.0
    """The fraction of increments, pops, failing commands and transfers that are scripts."""
    functions: float = 0.0
    """If there are scripts, the fraction of requests that load, call or flush a library."""
    elements: float = 0.0
    """The fraction of pipelines that end with commands on hashes and sets."""
    combined_fields: float = 0.0
    """The fraction of those commands that are HSETEX, HGETEX or HGETDEL."""
    databases: float = 0.0
    """The fraction of connections that select database 1 or 2. They use the same key names, and also flush and swap."""
    long_names: float = 0.0
    """The fraction of commands on a key or a member of more than 64 KiB."""
    shared: bool = False
    """Whether a client stands for many handlers on one connection. It then sends most requests in packets of their own,
    changes its database, and adds local and blocking commands."""


class Request:
    """One command that a client sent. `floor` is the oldest index whose state it may see."""

    __slots__ = ("amount", "arguments", "floor", "key", "kind", "tag", "transfer")

    def __init__(
        self, kind: str, arguments: list[bytes], key: bytes, tag: bytes, floor: int, transfer: Transfer | None = None
    ) -> None:
        self.transfer = transfer
        self.kind = kind
        self.arguments = arguments
        self.key = key
        self.tag = tag
        self.floor = floor


class Client:
    """One client, with at most one connection."""

    def __init__(self, number: int, rng: random.Random) -> None:
        self.name = f"client{number}"
        self.rng = rng
        self.node: SimNode | None = None
        self.connection = 0
        self.database = 0
        self.readonly = False
        self.relaxed = False
        """Whether it uses bounded or session reads."""
        self.age_us = 0
        """The maximum age of the state that it reads."""
        self.seen = 0
        """The newest index that this connection has seen."""
        self.waiting: list[Request] = []
        self.again: list[bytes] = []
        """Keys to set again, because the outcome of their last SET is unknown."""
        self.transfer: Transfer | None = None
        """The transfer in progress."""
        self.acts = 0
        self.stopped = False


class Workload:
    """All clients of a cluster. Implements `sim.node.Replies`."""

    def __init__(
        self, load: Load, schedule: Schedule, trace: Trace, checker: ClusterChecker, rng: random.Random
    ) -> None:
        self.load = load
        self.outcomes: Counter[str] = Counter()
        self.floor = 0
        """The newest index that a finished operation has seen. No operation that starts now may see an older state."""
        self._floors: list[tuple[int, int]] = [(0, 0)]
        """Earlier values of `floor`, as (time in microseconds, floor)."""
        self.nodes: Nodes
        self._schedule = schedule
        self._trace = trace
        self._checker = checker
        self._model = checker.model
        self._rng = rng
        self._clients = [Client(number, FastRandom(rng.getrandbits(64))) for number in range(load.clients)]
        self._by_connection: dict[int, Client] = {}
        self.libraries: list[LibraryClient] = []
        self._libraries_by_connection: dict[int, LibraryClient] = {}
        self._connections = 0
        self._tags = 0
        self._pops = PopChecker()
        self._counted: dict[bytes, list[int]] = {}
        self._sums_returned: Counter[tuple[bytes, bytes, float]] = Counter()
        """How many replies to ZINCRBY have reported each (sorted set, member, score)."""

    def begin(self, names: tuple[str, ...]) -> None:
        """Start the clients. `names` lists all nodes."""
        for client in self._clients:
            self._think(client)
        if self.load.libraries:
            rng = random.Random(self._rng.getrandbits(64))
            core = new_core(names, self._schedule, rng)
            for number in range(self.load.libraries):
                library = LibraryClient(
                    number,
                    core,
                    self._schedule,
                    self._trace,
                    rng,
                    self._model,
                    lambda: self.nodes,
                    self._connect_library,
                )
                self.libraries.append(library)
                library.begin()

    def continue_tags(self, earlier: Workload) -> None:
        """Use no tag that `earlier` has written, because this cluster has its data."""
        self._tags = earlier._tags

    def _connect_library(self, library: LibraryClient) -> int:
        self._connections += 1
        self._libraries_by_connection[self._connections] = library
        return self._connections

    def stop(self) -> None:
        """Make the clients send no new requests."""
        for client in self._clients:
            client.stopped = True
        for library in self.libraries:
            library.stopped = True

    def waiting(self, nodes: Collection[SimNode]) -> int:
        """Return the number of unanswered requests to `nodes`."""
        libraries = sum(library.waits_for(node) for library in self.libraries for node in nodes)
        return libraries + sum(len(client.waiting) for client in self._clients if client.node in nodes)

    # Sending requests

    def _think(self, client: Client) -> None:
        self._schedule.after(client.rng.randint(*self.load.think_us), lambda: self._act(client))

    def _act(self, client: Client) -> None:
        if client.stopped:
            return
        self._think(client)
        rng = client.rng
        client.acts += 1
        pipelines = 1
        if self.load.bursts:
            if client.acts % self.load.bursts:
                return
            pipelines = self.load.bursts
        if client.node is not None and rng.random() < self.load.leave:
            self._leave(client)
        if client.node is None:
            self._connect(client)
        node = client.node
        for _ in range(pipelines):
            if node is None or client.node is not node or len(client.waiting) > 3 * self.load.pipeline:
                return
            select = self._change_database(client) if self.load.shared else []
            requests = [self._request(client) for _ in range(rng.randint(1, self.load.pipeline))]
            if self.load.elements and rng.random() < self.load.elements:
                requests += [self._hash_or_set_request(client) for _ in range(rng.randint(1, 3))]
            if self.load.shared:
                self._interleave(client, requests)
            if client.database:
                requests = self._in_database(client, requests)
            elif self.load.transfers:
                requests += self._transaction(client)
            if client.relaxed:
                self._allow_age(client, requests)
            client.waiting += select + requests
            sent = [request.arguments for request in select + requests]
            for packet in shared_connections.packets(rng, sent) if self.load.shared else [sent]:
                if client.node is node:
                    node.submit(client.connection, packet)

    def _change_database(self, client: Client) -> list[Request]:
        """Sometimes move the client to another database, and return the SELECT for that."""
        if client.transfer is not None or client.rng.random() >= self.load.databases:
            return []
        client.database = client.rng.choice((0, 0, 1, 2))
        return [Request("ok", [b"SELECT", b"%d" % client.database], b"", b"", self.floor)]

    def _interleave(self, client: Client, requests: list[Request]) -> None:
        """Put `requests` in a random order, sometimes with a local or blocking command among them."""
        if client.rng.random() < 0.4:
            arguments = shared_connections.draw_interruption(client.rng, client.database)
            requests.append(Request("interruption", arguments, b"", b"", self.floor))
        client.rng.shuffle(requests)

    def _connect(self, client: Client) -> None:
        running = self.nodes.running
        if not running:
            return
        self._connections += 1
        node = client.rng.choice(running)
        client.node, client.connection, client.seen = node, self._connections, 0
        client.readonly = client.rng.random() < self.load.readonly
        self._by_connection[client.connection] = client
        node.open_client(client.connection)
        client.relaxed = False
        asks = [b"READONLY"] if client.readonly else self._level(client) if self.load.relaxed else None
        if asks is not None:
            client.waiting.append(Request("readonly", asks, b"", b"", self.floor))
            node.submit(client.connection, [asks])
        client.database = 0
        if self.load.databases and client.rng.random() < self.load.databases:
            client.database = client.rng.choice((1, 2))
            select = [b"SELECT", b"%d" % client.database]
            client.waiting.append(Request("ok", select, b"", b"", self.floor))
            node.submit(client.connection, [select])

    def _in_database(self, client: Client, requests: list[Request]) -> list[Request]:
        """Give `requests` the model's names for their keys, and sometimes add a FLUSHDB or a SWAPDB."""
        for request in requests:
            request.key = qualified(request.key, client.database)
        if client.rng.random() < 0.1:
            whole = client.rng.choice(([b"FLUSHDB"], [b"SWAPDB", b"1", b"2"]))
            requests.insert(client.rng.randint(0, len(requests)), Request("ok", whole, b"", b"", self.floor))
        return requests

    def _level(self, client: Client) -> list[bytes] | None:
        """Draw the client's read consistency. Return the command that selects it, or None for the default."""
        rng = client.rng
        if rng.random() >= self.load.relaxed:
            return None
        level = rng.choice((b"lease", b"bounded", b"session"))
        if level == b"lease":
            return [b"RAFTKV.READ", level]
        client.relaxed = True
        if level == b"session":
            client.age_us, client.seen = _ANY_AGE_US, self.floor
            return [b"RAFTKV.READ", level, b"%d" % self.floor]
        age_ms = rng.choice((20, 100, 500))
        client.age_us = int(age_ms * 1_000 * _SLOWEST_CLOCK)
        return [b"RAFTKV.READ", level, b"%d" % age_ms]

    def _allow_age(self, client: Client, requests: list[Request]) -> None:
        """Lower the floor of the client's reads to what had finished `age_us` ago."""
        now_us = self._schedule.now_us
        if self._floors[-1][1] != self.floor:
            self._floors.append((now_us, self.floor))
        floor = next((floor for at_us, floor in reversed(self._floors) if at_us <= now_us - client.age_us), 0)
        for request in requests:
            if request.kind == "get" or request.kind in READS:
                request.floor = floor

    def _leave(self, client: Client) -> None:
        node = client.node
        if node is not None:
            self._trace.note(client.name, "leaves", node.name)
            self._disconnect(client)
            node.close_client(client.connection)

    def _disconnect(self, client: Client) -> None:
        """Drop the client's connection. The outcome of its unanswered requests is unknown."""
        self._by_connection.pop(client.connection, None)
        client.node = client.transfer = None
        for request in client.waiting:
            self._unknown(request)
            if request.kind == "pop":
                self._pops.disconnected(request.key)
            if request.kind == "set" and self.load.retry and client.rng.random() < self.load.retry:
                client.again.append(request.arguments[1])
        client.waiting = []

    def _request(self, client: Client) -> Request:
        rng, load = client.rng, self.load
        choice = rng.random()
        key = b"key:%d" % (0 if load.hot and rng.random() < load.hot else rng.randrange(load.keys))
        self._tags += 1
        tag = b"%s%d:" % (TAG, self._tags)
        if client.again:
            key = client.again.pop()
            return Request("set", [b"SET", key, tag], key, tag, self.floor)
        if load.long_names and rng.random() < load.long_names:
            kind, arguments = long_names.draw(rng, tag)
            return Request(kind, arguments, arguments[1], tag if tag in arguments else b"", self.floor)
        if load.scripts and load.functions and rng.random() < load.functions:
            return self._function_request(rng, key, tag)
        if load.failing and rng.random() < load.failing:
            return Request("bad", [b"INCR", key], key, b"", self.floor)
        if load.lists and rng.random() < load.lists:
            return self._list_request(rng, tag)
        if load.sorted_sets and rng.random() < load.sorted_sets:
            return self._sorted_set_request(rng, tag)
        if load.edits and rng.random() < load.edits:
            edit = rng.choice(([b"APPEND", key, tag], [b"SETRANGE", key, b"%d" % rng.randrange(40), tag]))
            return Request("edit", edit, key, tag, self.floor)
        if choice < (0.62 if client.database else 0.34):  # the checks of counters do not allow for a flush
            return Request("get", [b"GET", key], key, b"", self.floor)
        if choice < 0.42:
            counter = b"counter:%d" % rng.randrange(load.counters)
            return Request("get", [b"GET", counter], counter, b"", self.floor)
        if choice < 0.62:
            counter = b"counter:%d" % rng.randrange(load.counters)
            self._counted.setdefault(counter, [0, 0])[1] += 1
            if load.scripts and rng.random() < load.scripts:
                return Request("incr", [b"EVAL", ADD, b"1", counter, b"1"], counter, b"", self.floor)
            return Request("incr", [b"INCR", counter], counter, b"", self.floor)
        if choice < 0.68:
            return Request("del", [b"DEL", key, tag], key, tag, self.floor)
        if choice < 0.72:
            return Request("expire", [b"PEXPIRE", key, b"%d" % rng.randint(*load.ttl_ms)], key, b"", self.floor)
        if choice < 0.74:
            return Request("echo", [b"ECHO", tag], b"", tag, self.floor)
        if choice < 0.76:
            if load.scripts and rng.random() < load.scripts:
                return Request("bad", [b"EVAL", ENDLESS, b"1", key], key, b"", self.floor)
            return Request("bad", [b"INCR", key], key, b"", self.floor)
        value = tag + b"." * rng.randint(*load.value_bytes)
        if choice < 0.82:
            return Request("setnx", [b"SET", key, value, b"NX"], key, value, self.floor)
        if choice < 0.86:
            write = [b"SET", key, value]
            if load.expiring_pairs and rng.random() < load.expiring_pairs:
                write = [b"MSETEX", b"2", key, value, key + b":copy", value, *rng.choice(([], [b"NX"], [b"XX"]))]
            return Request("setpx", [*write, b"PX", b"%d" % rng.randint(*load.ttl_ms)], key, value, self.floor)
        return Request("set", [b"SET", key, value], key, value, self.floor)

    def _function_request(self, rng: random.Random, key: bytes, tag: bytes) -> Request:
        choice = rng.random()
        if choice < 0.005:
            return Request("ok", [b"FUNCTION", b"FLUSH"], b"", b"", self.floor)
        if choice < (0.015 if self._model.library.version else 0.3):  # rarely, so that a version outlasts a leader
            return Request("load", [b"FUNCTION", b"LOAD", b"REPLACE", LIBRARY % tag], b"", tag, self.floor)
        return Request("fcall", [b"FCALL", b"remember", b"1", key, tag], key, tag, self.floor)

    def _list_request(self, rng: random.Random, tag: bytes) -> Request:
        key = b"list:%d" % rng.randrange(self.load.keys)
        kind, arguments = rng.choices(
            [
                ("push", [b"RPUSH", key, tag]),
                ("pop", [b"LPOP", key]),
                ("get", [b"LRANGE", key, b"0", b"-1"]),
                ("del", [b"DEL", key, tag]),
                ("expire", [b"PEXPIRE", key, b"%d" % rng.randint(*self.load.ttl_ms)]),
            ],
            [40, 35, 20, 3, 2],
        )[0]
        if kind == "pop" and self.load.scripts and rng.random() < self.load.scripts:
            arguments = [b"EVAL", TAKE, b"1", key]
        return Request(kind, arguments, key, tag if tag in arguments else b"", self.floor)

    def _transaction(self, client: Client) -> list[Request]:
        """Return the client's next commands for the bank workload, if there are any."""
        rng, transfer, floor = client.rng, client.transfer, self.floor
        if transfer is not None:
            if not transfer.ready:
                return []
            client.transfer = None
            return self._multi("exec", transfer.changes())
        if rng.random() >= self.load.transfers:
            return []
        if rng.random() < 0.3:
            # Send UNWATCH first, because an earlier WATCH that failed would abort the audit.
            return [Request("ok", [b"UNWATCH"], b"", b"", floor), *self._multi("audit", audit())]
        if self.load.scripts and rng.random() < self.load.scripts:
            return [Request("ok", [b"UNWATCH"], b"", b"", floor), *self._multi("exec", scripted_transfer(rng))]
        transfer = client.transfer = Transfer(
            rng, self.load.keys, is_exact=RULES[self._model.version].lists_deleted_keys
        )
        unwatch, watch_keys, *reads = transfer.preparations()
        return [
            Request("ok", unwatch, b"", b"", floor),
            Request("ok", watch_keys, b"", b"", floor, transfer),
            *(Request("get", read, read[1], b"", floor, transfer) for read in reads),
        ]

    def _multi(self, kind: str, inside: list[list[bytes]]) -> list[Request]:
        """Return a MULTI/EXEC block of the commands `inside`, followed by the DEL of a tag."""
        self._tags += 1
        tag = b"%s%d:" % (TAG, self._tags)
        return [
            Request("ok", [b"MULTI"], b"", b"", self.floor),
            *(Request("queued", each, b"", b"", self.floor) for each in (*inside, [b"DEL", tag])),
            Request(kind, [b"EXEC"], b"", tag, self.floor),
        ]

    def _sorted_set_request(self, rng: random.Random, tag: bytes) -> Request:
        key = b"sorted set:%d" % rng.randrange(self.load.keys)
        member, score, other = b"m%d" % rng.randrange(3), b"%d" % rng.randint(-2, 2), b"%.1f" % rng.uniform(-2, 2)
        kind, arguments = rng.choices(
            [
                ("zadd", [b"ZADD", key, score, member, other, tag]),
                ("zincrby", [b"ZINCRBY", key, score, member]),
                ("zrem", [b"ZREM", key, member, tag]),
                ("get", [b"ZRANGE", key, b"0", b"-1", b"WITHSCORES"]),
                ("del", [b"DEL", key, tag]),
                ("expire", [b"PEXPIRE", key, b"%d" % rng.randint(*self.load.ttl_ms)]),
            ],
            [30, 20, 15, 25, 7, 3],
        )[0]
        if kind == "zadd" and self.load.places and rng.random() < 0.5:
            arguments = [b"GEOADD", key, score, other, member, other, score, tag]
        return Request(kind, arguments, key, tag if tag in arguments else b"", self.floor)

    def _hash_or_set_request(self, client: Client) -> Request:
        self._tags += 1
        tag = b"%s%d:" % (TAG, self._tags)
        is_combined = self.load.combined_fields and client.rng.random() < self.load.combined_fields
        kind, arguments = (draw_combined if is_combined else draw)(client.rng, tag, self.load.ttl_ms)
        return Request(kind, arguments, arguments[1], tag if arguments[-1] == tag else b"", self.floor)

    # Checking replies

    def node_died(self, node: SimNode) -> None:
        """Handle the loss of all connections to `node`."""
        for client in self._clients:
            if client.node is node:
                self._disconnect(client)
        for library in self.libraries:
            library.node_died(node)

    def replied(self, node: SimNode, connection: int, replies: list[Reply], close: bool) -> None:
        """Check `replies` as they leave `node` on `connection`."""
        library = self._libraries_by_connection.get(connection)
        if library is not None:
            library.replied(connection, replies)
            return
        client = self._by_connection.get(connection)
        if client is None:
            self._checker.probes.reply_for_nobody()
            return  # The client has disconnected.
        if len(replies) > len(client.waiting):
            raise Violation(
                "one reply each",
                f"{node.name} answers {client.name} {len(replies)} times; {len(client.waiting)} were asked",
            )
        answered, client.waiting = client.waiting[: len(replies)], client.waiting[len(replies) :]
        pairs = list(zip(answered, replies, strict=True))
        summary = ", ".join(
            [f"{request.kind} {request.key[:40].decode()} {str(reply)[:40]}" for request, reply in pairs]
        )
        self._trace.note(client.name, "receives", f"{node.name}:", summary)
        for request, reply in pairs:
            self._check_reply(client, node, request, reply)
        if close and self._by_connection.get(connection) is client:
            self._disconnect(client)

    def _check_reply(self, client: Client, node: SimNode, request: Request, reply: Reply) -> None:
        if isinstance(reply, Failure) and reply != NO_FUNCTION and not (request.kind == "bad" and reply.code == "ERR"):
            self._failed(client, node, request, reply)
            return
        self.outcomes["acknowledged"] += 1
        about = f"{node.name} answers {client.name}'s {request.arguments[:3]} with {reply!r}"
        match request.kind:
            case kind if kind == "get" or kind in READS:
                self._read(client, node, request, reply, about)
                if request.transfer is not None:
                    request.transfer.read(request.key, reply)
            case "exec" | "audit":
                self._executed(client, request, reply, about)
            case "incr":
                index = self._model.counted.get((request.key, reply)) if isinstance(reply, int) else None
                if index is None:
                    raise Violation("acknowledged writes", f"{about}; the log never reached that value")
                # The lookup above has shown that `reply` is an int.
                del self._model.counted[request.key, reply]  # type: ignore[arg-type]
                self._counted[request.key][0] += 1
                self._written(client, request, index, about)
            case "pop":
                self._popped(client, request, reply, about)
            case "zincrby":
                self._summed(client, request, reply, about)
            case "expire" | "hpexpire":
                if reply not in (0, 1) if request.kind == "expire" else reply not in ([1], [-2]):
                    raise Violation("order of replies", about)
            case "bad":
                if not isinstance(reply, (int, Failure)):
                    raise Violation("order of replies", about)
            case "interruption":
                if not (isinstance(reply, int) or reply in (Simple("PONG"), NO_ARRAY)):
                    raise Violation("order of replies", about)
            case "echo" | "readonly" | "ok" | "queued":
                expected = (
                    request.tag if request.kind == "echo" else Simple("QUEUED") if request.kind == "queued" else OK
                )
                if reply != expected:
                    raise Violation("order of replies", about)
            case _:
                effect = self._model.effects.get(request.tag)
                if effect is None:
                    raise Violation("acknowledged writes", f"{about}; it is not in the log")
                if effect[1] != reply and not (request.kind == "fcall" and is_after_reset(reply, effect[1])):
                    raise Violation("reply", f"{about}; at {effect[0]} it was answered {effect[1]!r}")
                self._written(client, request, effect[0], about)

    def _read(self, client: Client, node: SimNode, request: Request, reply: Reply, about: str) -> None:
        low = client.seen if client.readonly else max(client.seen, request.floor)
        high = self._model.index
        answer = READS.get(request.kind)
        if answer is None:
            index = self._model.first_index_with(request.key, value_of_reply(reply), low, high)
        else:
            elements = answer
            index = self._model.first_index_with(
                request.key, normal(reply), low, high, lambda content: elements(elements_of(content), request.arguments)
            )
        if client.readonly and node.replica.leader is None and request.key in self._model.ever_expiring:
            return  # such a read hides what has expired before any entry deletes it, so it shows no position
        if index is None:
            raise Violation(
                "linearizable reads",
                f"{about}; it began after {request.floor}, this connection has seen {client.seen}, now is {high}, "
                f"the versions are {self._model.explain(request.key, low, high)}",
            )
        client.seen = index
        if not (client.readonly or client.relaxed):
            self.floor = max(self.floor, index)

    def _popped(self, client: Client, request: Request, reply: Reply, about: str) -> None:
        """Check a pop by matching it with an unmatched pop in the log.

        The index of a pop that found the list empty is ambiguous, so it does not raise the floor.
        """
        value = value_of_reply(reply)
        indices = self._model.popped.get((request.key, value), []) if value is None or isinstance(value, bytes) else []
        index = next((index for index in indices if index > request.floor), None)
        if index is None:
            raise Violation("acknowledged writes", f"{about}; that did not happen after {request.floor}")
        indices.remove(index)
        if value is not None:
            self._written(client, request, index, about)

    def _executed(self, client: Client, request: Request, reply: Reply, about: str) -> None:
        index = self._model.aborted.get(request.tag)
        effect = self._model.effects.get(request.tag)
        if reply == NO_ARRAY:
            if index is None:
                raise Violation("transactions", f"{about}; in the log it is {effect}")
        elif effect is None or effect[1] != reply:
            raise Violation("transactions", f"{about}; in the log it is {effect}, or was aborted at {index}")
        else:
            index = effect[0]
            self.outcomes["transactions"] += 1
        if request.kind == "audit" and isinstance(reply, list) and total_balance(reply):
            raise Violation("transactions", f"{about}: the accounts hold {total_balance(reply)} together")

    def _summed(self, client: Client, request: Request, reply: Reply, about: str) -> None:
        """Check a ZINCRBY. No score may be returned more often than the log reached it.

        If several increments reached the same score, the earliest possible one is assumed.
        """
        sum_ = request.key, request.arguments[-1], reply if isinstance(reply, float) else float("nan")
        indices = self._model.summed.get(sum_, [])
        first = next((index for index in indices if index > max(request.floor, client.seen - 1)), None)
        self._sums_returned[sum_] += 1
        if first is None or self._sums_returned[sum_] > len(indices):
            raise Violation("acknowledged writes", f"{about}; the log never reached that value after {request.floor}")
        self._written(client, request, first, about)

    def _written(self, client: Client, request: Request, index: int, about: str) -> None:
        if index <= request.floor:
            raise Violation(
                "real-time order",
                f"{about}; it took effect at {index}, and {request.floor} was finished when it was asked",
            )
        if index < client.seen:
            raise Violation(
                "order on a connection", f"{about}; it took effect at {index}, the connection had seen {client.seen}"
            )
        client.seen = index
        self.floor = max(self.floor, index)
        self.outcomes["acknowledged writes"] += 1

    def _failed(self, client: Client, node: SimNode, request: Request, failure: Failure) -> None:
        if request.transfer is not None and request.transfer is client.transfer:
            client.transfer = None
        if failure.code == "UNCERTAIN":
            if request.kind in ("pop", "hgetdel"):
                self._pops.uncertain(request.key, failure)
            self._unknown(request)
            return
        aborted = request.arguments == [b"EXEC"] and failure.code == "EXECABORT"
        is_new = client.database != 0 or self.load.shared or request.arguments[0] in _NEWER_COMMANDS
        too_new = is_new and "needs machine version" in failure.message
        if failure.code not in _DEFINITE and not (aborted or too_new or lacked_space(failure)):
            raise Violation(
                "known errors", f"{node.name} answers {client.name}'s {request.arguments[:3]} with {failure}"
            )
        self.outcomes["refused"] += 1
        if request.kind == "incr":
            self._counted[request.key][1] -= 1
        elif request.tag and request.kind != "echo":
            if request.tag in self._model.effects:
                index = self._model.effects[request.tag][0]
                raise Violation(
                    "definite refusal",
                    f"{node.name} says {failure} of {request.arguments[:3]}, which happened at {index}",
                )
            self._model.refused.add(request.tag)

    def _unknown(self, request: Request) -> None:
        self.outcomes["unknown"] += 1

    # Final checks

    def check(self) -> None:
        """Check the final counters and the pops against the replies, and the total of all accounts."""
        for library in self.libraries:
            library.check()
        check_shared(self.libraries, self._model)
        popping = [request.key for client in self._clients for request in client.waiting if request.kind == "pop"]
        self._pops.check(self._model.popped, popping)
        accounts = [self._model.string(account) for account in ACCOUNTS]
        if total_balance(accounts):
            raise Violation("transactions", f"the accounts hold {accounts}")
        for counter, (acknowledged, possible) in sorted(self._counted.items()):
            value = int(self._model.string(counter) or 0)
            if not acknowledged <= value <= possible:
                raise Violation(
                    "counters",
                    f"{counter!r} is {value}; {acknowledged} were acknowledged and {possible} may have happened",
                )

    def probe(self, node: SimNode) -> None:
        """Send a write and a read to `node` from a new client."""
        self._connections += 1
        client = Client(1000 + self._connections, random.Random(0))
        client.stopped = True
        self._clients.append(client)
        client.node, client.connection = node, self._connections
        self._by_connection[client.connection] = client
        node.open_client(client.connection)
        self._tags += 1
        value = b"%s%d:probe" % (TAG, self._tags)
        key = b"key:0"
        client.waiting = [
            Request("set", [b"SET", key, value], key, value, self.floor),
            Request("get", [b"GET", key], key, b"", self.floor),
        ]
        node.submit(client.connection, [request.arguments for request in client.waiting])
