"""`python cost_client.py PORT`: the client of `costs`. It runs on the last release too, so it uses only the public API.

For each workload named on standard input, it does a fixed amount of work and writes the CPU time that this took.
"""

import socket
import sys
import time

import raftkv

KEYS = 500
VALUE = "x" * 100
TIMEOUT_S = 60


class Workloads:
    def __init__(self, port):
        self._connection = socket.create_connection(("127.0.0.1", port), TIMEOUT_S)
        self._replies = self._connection.makefile("rb")
        self._client = raftkv.connect(f"raftkv://127.0.0.1:{port}", timeout=TIMEOUT_S)
        self._values = raftkv.ReplicatedDict(self._client, "values", str)
        self._accounts = raftkv.ReplicatedDict(self._client, "accounts", int)
        self._accounts.load(dict.fromkeys(range(KEYS), 0))
        self._ledger = raftkv.ReplicatedList(self._client, "ledger")

    def set(self, number, pipeline=1):
        request = f"*3\r\n$3\r\nSET\r\n$4\r\n%04d\r\n${len(VALUE)}\r\n{VALUE}\r\n"
        self._exchange(request, "+OK\r\n", range(number, number + pipeline))

    def get(self, number, pipeline=1):
        request = "*2\r\n$3\r\nGET\r\n$4\r\n%04d\r\n"
        self._exchange(request, f"${len(VALUE)}\r\n{VALUE}\r\n", range(number, number + pipeline))

    def _exchange(self, request, reply, keys):
        self._connection.sendall("".join(request % key for key in keys).encode())
        expected = reply.encode() * len(keys)
        assert self._replies.read(len(expected)) == expected

    def write(self, number):
        self._values[f"key:{number}"] = VALUE

    def transfer(self, number):
        def work(transaction):
            self._accounts.using(transaction)[number] -= 1
            self._accounts.using(transaction)[number + 1] += 1
            self._ledger.using(transaction).append([number, number + 1, 1])

        self._client.transact(work)


BURSTS = {
    "SET": (10, Workloads.set),
    "pipelined SET": (5, lambda workloads, number: workloads.set(100 * number, pipeline=100)),
    "GET": (20, Workloads.get),
    "pipelined GET": (5, lambda workloads, number: workloads.get(100 * number, pipeline=100)),
    "dict write": (10, Workloads.write),
    "transfer": (4, Workloads.transfer),
}
"""The calls in a burst of each workload. The GETs read what the SETs have written."""


def main(port):
    workloads = Workloads(port)
    for line in sys.stdin:
        count, call = BURSTS[line.strip()]
        began = time.process_time()
        for number in range(count):
            call(workloads, number)
        sys.stdout.write(f"{time.process_time() - began}\n")
        sys.stdout.flush()


if __name__ == "__main__":
    main(int(sys.argv[1]))
