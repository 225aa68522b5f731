"""A task pipeline: one task fans out to a task per file, and to a report that runs after all of them.

Start a cluster and any number of workers, then submit some files. Kill workers at will: no word is counted twice::

    raftkv cluster start
    raftkv worker word_count:tasks      # in this directory
    python word_count.py ../README.md ../CHANGELOG.md
"""

import os
import re
import sys
from collections import Counter
from pathlib import Path

import raftkv

client = raftkv.connect(os.environ.get("RAFTKV_URL", "raftkv://127.0.0.1:7001"), decode_responses=True)
tasks = raftkv.Tasks(client, queue="word-count")


@tasks.task(retries=3)
def split(job: raftkv.Job, paths: list[str]) -> str:
    """Enqueue a task for each file and the report, together with the result. Return the report's id."""
    counts = [count.enqueue(job.id, path) for path in paths]
    return report.options(after=counts).enqueue(job.id).id


@tasks.task(retries=3, timeout=60)
def count(job: raftkv.Job, run: str, path: str) -> None:
    """Add the words of one file to the totals. The increments commit once, however often this runs."""
    for word, times in Counter(re.findall(r"\w+", Path(path).read_text(encoding="utf-8").lower())).items():
        job.writes.add("ZINCRBY", f"{run}:words", times, word)


@tasks.task(retries=3)
def report(job: raftkv.Job, run: str) -> str:
    """Return the ten most frequent words, and delete the totals."""
    top = client.execute("ZRANGE", f"{run}:words", 0, 9, "REV", "WITHSCORES")
    job.writes.delete(f"{run}:words")
    return "\n".join(f"{times:.0f} {word}" for word, times in top)


def main(*paths: str) -> None:
    """Submit the files and print the report, which fails if a file cannot be read."""
    report_id = split.enqueue([str(Path(path).resolve()) for path in paths]).result(timeout=60)
    print(tasks.get(report_id).result(timeout=600))


if __name__ == "__main__":
    main(*sys.argv[1:] or [__file__])
