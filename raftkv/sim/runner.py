"""Runs many seeds in parallel processes. The results do not depend on the number of processes.

Each worker is a fresh interpreter (`spawn`) that receives one seed at a time and returns its result as MessagePack.
Results are yielded in seed order. By default the first failing seed ends the run, and the results of later seeds are
discarded. Workers exit when the parent exits or is interrupted.
"""

import contextlib
import multiprocessing
import signal
from collections.abc import Generator, Iterator, Sequence
from multiprocessing.connection import Connection, wait
from multiprocessing.context import SpawnContext, SpawnProcess

import msgspec
from msgspec import Struct

from raftkv.errors import InvariantBroken
from raftkv.sim.cluster import Cluster, PassedSeed, Run, simulate
from raftkv.sim.faults.plan import PlanSubset
from raftkv.sim.trace import Violation


class FailedSeed(Struct, frozen=True, kw_only=True, tag="broken"):
    """A seed that broke a rule."""

    seed: int
    rule: str
    what: str


Result = PassedSeed | FailedSeed


class _Task(Struct, frozen=True):
    seed: int
    subset: PlanSubset


_decoder: msgspec.msgpack.Decoder[Result] = msgspec.msgpack.Decoder(Result)


def run_one(seed: int, subset: PlanSubset) -> Result:
    """Run `seed` with a subset of its faults."""
    result = simulate(Cluster(seed, Run(subset=subset)))
    return FailedSeed(seed=seed, rule=result.rule, what=result.what) if isinstance(result, Violation) else result


def run_seeds(
    seeds: Sequence[int], jobs: int = 1, subset: PlanSubset | None = None, go_on: bool = False
) -> Generator[Result]:
    """Yield the result of each seed in order. Stop after the first failure, unless `go_on` is set."""
    part = subset or PlanSubset()
    results: Iterator[Result] = (
        (run_one(seed, part) for seed in seeds) if jobs == 1 else _in_processes(seeds, jobs, part)
    )
    for result in results:
        yield result
        if isinstance(result, FailedSeed) and not go_on:
            return


def _in_processes(seeds: Sequence[int], jobs: int, subset: PlanSubset) -> Iterator[Result]:
    waiting = list(reversed(seeds))
    done: dict[int, Result] = {}
    with _workers(min(jobs, len(seeds))) as workers:
        busy: dict[Connection, int] = {}
        for connection in workers:
            _assign_next(connection, waiting, subset, busy)
        for seed in seeds:
            while seed not in done:
                for ready in wait(list(busy)):
                    connection = next(one for one in busy if one is ready)
                    number = busy.pop(connection)
                    done[number] = _receive_result(connection, number)
                    _assign_next(connection, waiting, subset, busy)
            yield done.pop(seed)


def _assign_next(connection: Connection, waiting: list[int], subset: PlanSubset, busy: dict[Connection, int]) -> None:
    if waiting:
        seed = waiting.pop()
        connection.send_bytes(msgspec.msgpack.encode(_Task(seed, subset)))
        busy[connection] = seed


def _receive_result(connection: Connection, seed: int) -> Result:
    try:
        return _decoder.decode(connection.recv_bytes())
    except (EOFError, OSError) as error:
        raise InvariantBroken(f"the process that simulated seed {seed} has ended without a result") from error


@contextlib.contextmanager
def _workers(count: int) -> Iterator[list[Connection]]:
    """Start `count` worker processes, and terminate them on exit."""
    context: SpawnContext = multiprocessing.get_context("spawn")
    connections: list[Connection] = []
    processes: list[SpawnProcess] = []
    try:
        for _ in range(count):
            parent_end, child_end = context.Pipe()
            process = context.Process(target=_work, args=(child_end,), daemon=True)
            process.start()
            child_end.close()
            processes.append(process)
            connections.append(parent_end)
        yield connections
    finally:
        for connection in connections:
            connection.close()
        for process in processes:
            process.terminate()
        for process in processes:
            process.join()


def _work(connection: Connection) -> None:
    """Simulate the seeds that arrive on `connection` until it closes."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # On an interrupt, the parent terminates this process.
    decoder = msgspec.msgpack.Decoder(_Task)
    with contextlib.suppress(EOFError, BrokenPipeError):
        while True:
            task = decoder.decode(connection.recv_bytes())
            connection.send_bytes(msgspec.msgpack.encode(run_one(task.seed, task.subset)))
