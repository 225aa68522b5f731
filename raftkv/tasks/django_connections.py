"""Renews Django's database connections around each attempt, as Django does around each request.

Django is never imported here unless the application has imported it.
"""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from importlib import import_module

from raftkv.tasks.job import Job


@contextmanager
def renewed_connections(job: Job) -> Iterator[None]:
    """Close the connections that are broken or older than ``CONN_MAX_AGE``, before and after the block."""
    _renew()
    try:
        yield
    finally:
        _renew()


def _renew() -> None:
    if "django.db" not in sys.modules:
        return
    from asgiref.sync import SyncToAsync
    from django.conf import settings

    db = import_module("django.db")  # this waits if another thread is still importing it
    if not settings.configured:
        return

    def renew() -> None:
        db.reset_queries()
        db.close_old_connections()

    renew()
    # Connections belong to threads, and the queries of `async def` tasks run in this one.
    SyncToAsync.single_thread_executor.submit(renew).result()
