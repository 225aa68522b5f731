"""celery-redbeat: `celery beat` sends a stored entry's task, and holds the lock until it stops."""

import os
import subprocess
import sys

from celery import Celery
from celery.schedules import schedule
from redbeat import RedBeatSchedulerEntry
from redis import Redis

URL = os.environ.get("BEAT_URL") or sys.argv[1]
APP = Celery("schedule", broker=URL)
APP.conf.redbeat_redis_url = URL


def main():
    client = Redis.from_url(URL, socket_timeout=90)
    entry = RedBeatSchedulerEntry("report", "tasks.report", schedule(0.2), args=[7], app=APP).save()
    command = ["celery", "-A", f"{__spec__.name}:APP", "beat", "-S", "redbeat.RedBeatScheduler", "--max-interval", "1"]
    with subprocess.Popen([sys.executable, "-m", *command], env={**os.environ, "BEAT_URL": sys.argv[2]}) as beat:
        try:
            for _ in range(3):
                assert b"tasks.report" in client.brpop("celery", 60)[1]
            assert client.exists("redbeat::lock")
        finally:
            beat.terminate()
    assert not client.exists("redbeat::lock")
    assert RedBeatSchedulerEntry.from_key(entry.key, app=APP).total_run_count >= 3
    entry.delete()
    assert client.zscore("redbeat::schedule", entry.key) is None


if __name__ == "__main__":
    main()
