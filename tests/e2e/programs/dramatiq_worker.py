"""A Dramatiq actor at JOBS_URL that appends each job's number to a file. It soon takes over a dead worker's jobs."""

import os

import dramatiq
from dramatiq.brokers.redis import RedisBroker

from tests.e2e.rq_jobs import note

dramatiq.set_broker(RedisBroker(url=os.environ["JOBS_URL"], heartbeat_timeout=10_000, maintenance_chance=1_000_000))


@dramatiq.actor
def record(path, number):
    note(path, number)
