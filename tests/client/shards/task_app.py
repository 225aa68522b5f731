"""The tasks of `test_client_features`."""

import os

import raftkv


def build(source):
    """Return an application on `source`, and its task that increments keys."""
    app = raftkv.Tasks(source)

    @app.task(name="count", retries=0)
    def count(job: raftkv.Job, keys: list[str]) -> int:
        for key in keys:
            job.writes.incr(key)
        return len(keys)

    return app, count


if url := os.environ.get("SHARDED_URL"):
    tasks, _ = build(url)
