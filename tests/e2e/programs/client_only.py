"""Uses each kind of client of the cluster in APP_URL. `raftkv worker client_only:tasks` runs its task."""

import asyncio
import os

import fsspec

import raftkv

URL = os.environ["APP_URL"]
client = raftkv.connect(URL)
tasks = raftkv.Tasks(client)


@tasks.task(name="double")
def double(job: raftkv.Job, number: int) -> int:
    job.writes.incr("doubled")
    return 2 * number


class Tally(raftkv.Machine):
    total: int = 0

    @raftkv.command
    def add(self, amount: int) -> int:
        self.total += amount
        return self.total


async def read_asynchronously(key):
    async with raftkv.connect_async(URL) as other:
        return await other.get(key)


def main():
    client.set("greeting", "hello")
    assert asyncio.run(read_asynchronously("greeting")) == b"hello"
    assert client.eval("return redis.call('GET', KEYS[1])", 1, "greeting") == b"hello"

    raftkv.ReplicatedDict(client, "settings")["sizes"] = [1, 2]
    assert dict(raftkv.ReplicatedDict(client, "settings")) == {"sizes": [1, 2]}
    queue = raftkv.ReplicatedQueue(client, "queue")
    queue.put("first")
    assert queue.get() == "first"
    with Tally.replicated(client, "tally") as tally:
        assert [tally.add(2), tally.add(3)] == [2, 5]

    with raftkv.Lock(client, "lock"):
        assert not raftkv.Lock(client, "lock").acquire(blocking=False)

    files = fsspec.filesystem("raftfs", url=URL)
    with files.open("/notes/today", "w") as file:
        file.write("text")
    assert files.cat("/notes/today") == b"text"

    assert double.enqueue(21).result(timeout=60) == 42
    assert client.get("doubled") == b"1"


if __name__ == "__main__":
    main()
