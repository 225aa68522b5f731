"""The clients of the list-append workload: threads that each perform one transaction at a time, and record it.

A client stays with one node until a request fails or it moves at random, and never repeats a transaction. Some clients
only read. They are not held up by writes that cannot commit, so they keep asking a node that has been cut off. The others
sometimes read a list right after appending to it, through a second connection, which exposes a node that lags briefly.
"""

import itertools
import random
import threading
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial

from raftkv.client import Client
from raftkv.client.direct import DirectConnection, Unreachable
from raftkv.errors import ReplyError
from raftkv_cli.chaos.append.generator import MAX_OPERATIONS, Lists
from raftkv_cli.chaos.append.history import Append, Operation, Outcome, Read
from raftkv_cli.chaos.append.protocols import PROTOCOLS, Conflict, NotCommitted, transact
from raftkv_cli.chaos.append.recorder import Recorder
from raftkv_cli.chaos.history import END_SECONDS, SWITCH_PROBABILITY, TIMEOUT_SECONDS

READ_LEVELS = {
    "linearizable": ("linearizable",),
    "lease": ("lease",),
    "bounded": ("bounded", "200"),
    "session": ("session", "0"),
    "local": ("local",),
}
"""The arguments of RAFTKV.READ for each level."""
TRANSACT = "transact"
MAX_PAUSE_SECONDS = 0.02
"""A client pauses for a random time between transactions, so that the history's size does not depend on the machine."""
READER_EVERY = 4
READ_BACK_PROBABILITY = 0.3


class AppendClient:
    """One client.

    Args:
        processes: Its process numbers in the history, which no other client has.
        nodes: The client address of each node, by name.
        recorder: Writes the history.
        read_level: A key of `READ_LEVELS`. It does not apply to `transact`, whose reads are always linearizable.
        timeout_s: How long to wait for a reply.
    """

    def __init__(
        self,
        processes: Iterator[int],
        nodes: Mapping[str, str],
        recorder: Recorder,
        read_level: str = "linearizable",
        timeout_s: float = TIMEOUT_SECONDS,
    ) -> None:
        self.committed: Counter[str] = Counter()
        """The number of committed transactions, by the way in which they were sent."""
        self.findings: list[str] = []
        self._processes = processes
        self._process = next(processes)
        self._nodes = nodes
        self._next_nodes = itertools.islice(itertools.cycle(nodes), self._process % len(nodes), None)
        self._node = ""
        self._recorder = recorder
        self._read_level = read_level
        self._timeout_s = timeout_s
        self._connection: DirectConnection | None = None
        self._client = Client(f"raftkv://{','.join(nodes.values())}", timeout=timeout_s)

    def connect(self) -> bool:
        """Connect to the next node, unless there is a connection. Return False if that fails."""
        if self._connection is None:
            self._node = next(self._next_nodes)
            with suppress(Unreachable, ReplyError), ExitStack() as stack:
                connection = stack.enter_context(DirectConnection(self._nodes[self._node], timeout_s=self._timeout_s))
                connection.call("RAFTKV.READ", *READ_LEVELS[self._read_level])
                stack.pop_all()
                self._connection = connection
        return self._connection is not None

    def perform(self, via: str, operations: Sequence[Operation]) -> bool:
        """Send one transaction and record it. Return whether it committed. Call `connect` first."""
        if via == TRANSACT:  # raftkv's client chooses the node
            return self._record(via, None, operations, partial(transact, self._client))
        if self._connection is None:
            raise ValueError("there is no connection")
        return self._record(via, self._node, operations, partial(PROTOCOLS[via], self._connection))

    def _record(
        self,
        via: str,
        node: str | None,
        operations: Sequence[Operation],
        attempt: Callable[[Sequence[Operation]], list[Operation]],
    ) -> bool:
        self._recorder.transaction("invoke", self._process, operations, via, node)
        try:
            results = attempt(operations)
        except NotCommitted as error:
            self._recorder.transaction(error.outcome, self._process, operations, via, node, str(error))
            if not error.is_expected:
                self.findings.append(f"process {self._process} got an unexpected reply via {via}: {error}")
            if error.outcome is Outcome.UNKNOWN:
                self._process = next(self._processes)
            if not isinstance(error, Conflict):
                self.disconnect()
            return False
        self._recorder.transaction(Outcome.OK, self._process, results, via, node)
        self.committed[via] += 1
        return True

    def disconnect(self) -> None:
        """Close the connection. The next one goes to another node."""
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    def close(self) -> None:
        """Close all connections."""
        self.disconnect()
        self._client.close()


class AppendClients:
    """`count` clients and their lists. See `AppendClient` for the other arguments."""

    def __init__(self, count: int, seed: int, nodes: Mapping[str, str], recorder: Recorder, read_level: str) -> None:
        keys = itertools.count()
        self._redis_lists, self._dict_lists = Lists(keys), Lists(keys)
        self._new_client = partial(AppendClient, nodes=nodes, recorder=recorder)
        processes = [itertools.count(number, 2 * count + 1) for number in range(2 * count + 1)]
        self._final_processes = processes.pop()
        self._clients = [self._new_client(each, read_level=read_level) for each in processes]
        """Two for each thread: its own client, and the one that reads its appends back."""
        self._seed = seed
        self._end = threading.Event()

    @contextmanager
    def running(self) -> Iterator[None]:
        """Run the clients while the context is open."""
        threads = [
            threading.Thread(target=self._run, args=(number,), daemon=True) for number in range(len(self._clients) // 2)
        ]
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            self._end.set()
            for thread in threads:
                thread.join(END_SECONDS)

    def _run(self, number: int) -> None:
        client, witness = self._clients[2 * number : 2 * number + 2]
        rng = random.Random(f"client {number} of {self._seed}")
        try:
            while not self._end.wait(rng.uniform(0, MAX_PAUSE_SECONDS)) and not (client.findings or witness.findings):
                if rng.random() < SWITCH_PROBABILITY:
                    rng.choice((client, witness)).disconnect()
                if client.connect():
                    self._step(rng, client, witness, read_only=number % READER_EVERY == 1)
        except Exception as error:  # a run must not pass with fewer clients than it reports
            client.findings.append(f"client {number} stopped: {error!r}")
        finally:
            client.close()
            witness.close()

    def _step(self, rng: random.Random, client: AppendClient, witness: AppendClient, *, read_only: bool) -> None:
        via = rng.choice([*PROTOCOLS, TRANSACT])
        lists = self._dict_lists if via == TRANSACT else self._redis_lists
        operations = lists.transaction(rng, 1 if via == "single" else MAX_OPERATIONS, read_only=read_only)
        appended = [operation.key for operation in operations if isinstance(operation, Append)]
        reads_back = appended and via != TRANSACT and rng.random() < READ_BACK_PROBABILITY and witness.connect()
        if client.perform(via, operations) and reads_back:
            witness.perform("single", [Read(appended[-1], None)])

    def read_all(self, timeout_s: float) -> None:
        """Read every list, linearizably and through the nodes in turn, so that any lost append shows in the history.

        Raises:
            Unreachable: A read failed.
        """
        with closing(self._new_client(self._final_processes, timeout_s=timeout_s)) as reader:
            for via, lists in (("single", self._redis_lists), (TRANSACT, self._dict_lists)):
                for key in lists.keys:
                    if not (reader.connect() and reader.perform(via, [Read(key, None)])):
                        raise Unreachable(f"the final read of list {key} failed")
                    reader.disconnect()

    @property
    def succeeded(self) -> int:
        """The number of committed transactions so far."""
        return sum(client.committed.total() for client in self._clients)

    @property
    def committed(self) -> Counter[str]:
        """The committed transactions of all clients, by the way in which they were sent."""
        return sum((client.committed for client in self._clients), Counter())

    @property
    def findings(self) -> list[str]:
        """The unexpected replies and errors of all clients."""
        return [finding for client in self._clients for finding in client.findings]
