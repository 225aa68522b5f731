"""A program with an embedded node: `python -m tests.compat.embedded_app DATA_DIR NAME CLIENT MEMBERS_AS_JSON`.

Until standard input ends, it counts in a dict, a machine, a function and a pipeline, and prints the acknowledged counts.
It uses only the public API, so it runs on release 0.7.0 and later.
"""

import json
import logging
import sys
import threading
from dataclasses import field
from decimal import Decimal

import redis

import raftkv
from tests.compat.functions import LIBRARY
from tests.compat.nodes import DEADLINE_S, wait_until
from tests.compat.release import MACHINE_VERSIONS

_PADDING = bytes(60_000)
"""Makes the machine save a snapshot about every 20 calls."""
_PAUSE_S = 0.03


class Tally(raftkv.Machine):
    """Counts as `Decimal`s in a bare dict, which need a typed snapshot."""

    counts: dict = field(default_factory=dict)

    @raftkv.command
    def add(self, name: str, padding: bytes) -> int:
        """Count one more for `name`."""
        self.counts[name] = self.counts.get(name, Decimal(0)) + 1
        return int(self.counts[name])


def count_in_pipeline(client, name):
    """Count with a read between two writes, which enters the log."""
    pipeline = client.pipeline(transaction=False)
    count, values, _ = pipeline.hincrby(name, "count").hvals(name).set("last", name).execute()
    assert values == [b"%d" % count]
    return count


def main(data_dir, name, address, members):
    """Print one line of JSON for each round. Any error ends the program."""
    logging.basicConfig()
    ended = threading.Event()
    threading.Thread(target=lambda: (sys.stdin.read(), ended.set()), daemon=True).start()
    settings = {"cluster": json.loads(members), "compact_entries": 100, "request_timeout_ms": DEADLINE_S * 1000}
    settings["max_machine_version"] = max(MACHINE_VERSIONS.values())
    with (
        raftkv.Node(data_dir, name=name, client=address, **settings) as node,
        Tally.replicated(node, "tally") as tally,
        redis.Redis.from_url(f"redis://{address}", socket_timeout=DEADLINE_S) as client,
    ):
        wait_until("the library", lambda: client.function_load(LIBRARY, replace=True))
        counts = raftkv.ReplicatedDict(node, "counts").within(DEADLINE_S)
        while not ended.wait(_PAUSE_S):
            report = {
                "dict": counts.modify(name, lambda count: count + 1, default=0),
                "machine": tally.within(DEADLINE_S).add(name, _PADDING),
                "function": client.fcall("add", 1, f"calls:{name}"),
                "pipeline": count_in_pipeline(client, name),
            }
            sys.stdout.write(json.dumps(report) + "\n")
            sys.stdout.flush()


if __name__ == "__main__":
    main(*sys.argv[1:])
