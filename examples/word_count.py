"""A task pipeline: one task fans out to a task per file, and the last of those to finish starts the report.

Start a cluster and any number of workers, then submit some files. Kill workers at will: no word is counted twice::

    raftkv cluster start
    raftkv worker word_count:tasks      # in this directory
    python word_count.py ../README.md ../CHANGELOG.md
"""

from __future__ import annotations

import os
import re
import sys
from collections import Counter
from pathlib import Path

import raftkv

client = raftkv.connect(os.environ.get("RAFTKV_URL", "raftkv://127.0.0.1:7001"), decode_responses=True)
tasks = raftkv.Tasks(client, queue="word-count")


@tasks.task(retries=3)
def split(job: raftkv.Job, paths: list[str]) -> list[str]:
    """Start a task for each file, and return their ids. They are enqueued together with the result."""
    job.writes.set(f"{job.id}:files", len(paths))
    return [count.enqueue(job.id, path).id for path in paths]


@tasks.task(retries=3, timeout=60)
def count(job: raftkv.Job, run: str, path: str) -> None:
    """Add the words of one file to the totals. The increments commit once, however often this runs."""
    for word, times in Counter(re.findall(r"\w+", Path(path).read_text(encoding="utf-8").lower())).items():
        job.writes.add("ZINCRBY", f"{run}:words", times, word)
    job.writes.decr(f"{run}:files")
    join.enqueue(run)


@tasks.task(retries=3)
def join(run: str) -> None:
    """Start the report once all files are counted. Several calls may see that, but the id admits one report."""
    if client.get(f"{run}:files") == "0":
        report.options(id=f"{run}:report").enqueue(run)


@tasks.task(retries=3)
def report(job: raftkv.Job, run: str) -> None:
    """Publish the ten most frequent words, and delete the totals."""
    top = client.execute("ZRANGE", f"{run}:words", 0, 9, "REV", "WITHSCORES")
    job.writes.rpush(f"{run}:report", "\n".join(f"{times:.0f} {word}" for word, times in top))
    job.writes.delete(f"{run}:words", f"{run}:files")


def main(*paths: str) -> None:
    """Submit the files and print the report."""
    run = split.enqueue([str(Path(path).resolve()) for path in paths])
    for task_id in run.result(timeout=60):
        tasks.get(task_id).result(timeout=600)  # raises if a file cannot be read
    found = client.blpop(f"{run.id}:report", timeout=60)
    print(found[1] if found else "there is no report yet")


if __name__ == "__main__":
    main(*sys.argv[1:] or [__file__])
