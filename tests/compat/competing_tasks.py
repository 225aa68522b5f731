"""A task whose runs compete for one item, for any release from 0.8.0 on."""

import raftkv


def declare(client):
    """Return the registry and its task, which records its argument under the next number, and returns its release."""
    tasks = raftkv.Tasks(client)

    @tasks.task(name="record", retries=100)
    def record(job: raftkv.Job, value: int) -> str:
        number = raftkv.ReplicatedCounter(client, "number").using(job.writes).add()
        raftkv.ReplicatedDict(client, "records").using(job.writes)[number] = value
        return raftkv.__version__

    return tasks, record
