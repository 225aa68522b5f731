"""Refuses the hosts in which a node's threads could not work, and says what to change."""

from __future__ import annotations

import _thread
import sys
from typing import Any

from raftkv.errors import InvalidSettings


def check_host() -> None:
    """Raise `InvalidSettings` if this process cannot embed a node."""
    if str(_thread.start_new_thread.__module__).partition(".")[0] in ("gevent", "eventlet"):
        raise InvalidSettings(
            "gevent or eventlet has patched threading, so an embedded node would block all greenlets forever; "
            "run `raftkv node` as a separate process and use raftkv.connect"
        )
    uwsgi: Any = sys.modules.get("uwsgi")
    if hasattr(uwsgi, "masterpid"):
        # uWSGI forks without running Python's hooks. Its workers would keep the node's locks, and crash at exit.
        is_child = uwsgi.worker_id() or uwsgi.mule_id() or uwsgi.i_am_the_spooler()
        will_fork = not is_child and (uwsgi.masterpid() or uwsgi.numproc > 1)
        if will_fork or not uwsgi.has_threads:
            raise InvalidSettings(
                "an embedded node needs threads, and must start in a worker; run uWSGI with --enable-threads --lazy-apps"
            )
