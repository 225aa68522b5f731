"""Work for the Python client in a cluster of real processes, and leader failures during it."""

import threading

from tests.e2e.cluster import Cluster


def hold_and_enqueue(client, name):
    lease = client.execute_command("RAFTKV.LEASE.GRANT", 600_000)
    client.execute_command("RAFTKV.LOCK.ACQUIRE", name, lease)
    client.execute_command("RAFTKV.TASK.ENQUEUE", name, name, "resize", "[]")


INCREMENTS = 10_000


def url(cluster: Cluster) -> str:
    """Where all nodes take clients."""
    return "raftkv://" + ",".join(map(cluster.address, cluster.names))


class Count:
    """How much has been done of what is to be done, by all workers together."""

    def __init__(self, total: int = INCREMENTS) -> None:
        self.answers: list[int] = []
        self.errors: list[Exception] = []
        self._left = total
        self._lock = threading.Lock()

    def take(self, most: int) -> int:
        """How many increments the next call makes: none when all have been taken."""
        with self._lock:
            taken = min(most, self._left)
            self._left -= taken
            return taken

    def reached(self, least: int) -> bool:
        """Whether so many increments have been answered, or something went wrong."""
        return len(self.answers) >= least or bool(self.errors)

    def done(self, answers: list[int]) -> None:
        """A call has been answered."""
        with self._lock:
            self.answers += answers


def kill_a_leader(cluster: Cluster) -> None:
    """Kill the leader, and start it again when there is another."""
    leader = cluster.wait_for_leader()
    cluster.kill(leader)
    cluster.wait_for_leader(but_not=leader)
    cluster.start(leader)
