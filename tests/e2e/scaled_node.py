"""`raftkv node` with its bounds and intervals scaled down, so that it reaches in seconds what takes a node months.

On SIGUSR2 it writes its sizes as JSON to the file that its first argument names.
"""

import asyncio
import cProfile
import gc
import json
import shutil
import signal
import sys
from collections import deque
from contextlib import closing
from functools import partial
from pathlib import Path, PurePath

from msgspec import structs

from raftkv.backup.history import archive, keeper
from raftkv.kv import sessions
from raftkv.kv.coordination import hash_feeds, history
from raftkv.kv.rows.databases import Space
from raftkv.kv.state_machine import KvMachine
from raftkv.kv.stored_scripts import script_cache
from raftkv.node.router.frontend import blocked_clients
from raftkv.server.lua import process
from raftkv.server.startup import data_directory
from raftkv.storage.state import reclaim, rocksdb, write_back
from raftkv.storage.state.directory import IMMUTABLE_SUFFIXES
from raftkv_cli.__main__ import main


def scale_down():
    """Lower each bound. None is added, so whatever has no bound still grows."""
    archive.SPAN_ENTRIES, keeper.UPDATE_MS = 100, 50
    history.MAX_EVENTS = hash_feeds.MAX_CHANGES = 100
    history.PAGE_EVENTS = hash_feeds.PAGE_CHANGES = script_cache.MAX_EVAL_SCRIPTS = 10
    process._MAX_COMPILED, blocked_clients._MIN_STALE_DEADLINES = 10, 0
    structs.force_setattr(sessions.LIMITS, "sessions", 10)
    structs.force_setattr(data_directory.WAL_SETTINGS, "segment_bytes", 128 << 10)
    write_back.CacheLimits = partial(write_back.CacheLimits, read_bytes=16 << 10, dirty_rows=200)
    reclaim.MIN_BYTES = reclaim.MIN_GARBAGE_BYTES = 128 << 10
    reclaim.CHECK_SECONDS = reclaim.SURVEY_SECONDS = 0.1
    rocksdb.MANIFEST_BYTES = 8 << 10
    deletion_key = Space.deletion_key
    Space.deletion_key = lambda space, key: deletion_key(space, key[-1:])


def report(path, store):
    """Measure the memory, take a checkpoint, and load a state machine from that as a restart does."""
    gc.collect()
    sys._clear_type_cache()  # it keeps thousands of attribute names alive
    found = {"allocations": sys.getallocatedblocks()}
    copy = path.with_name("checkpoint")
    store.checkpoint(PurePath(copy))
    files = list(copy.iterdir())
    found["checkpoint: files"] = len(files)
    found["checkpoint: copied bytes"] = sum(one.stat().st_size for one in files if one.suffix not in IMMUTABLE_SUFFIXES)
    with closing(rocksdb.RocksStore(copy)) as rows:
        found["rows"] = rows.count(b"", b"\xff")
        with cProfile.Profile() as profile:
            KvMachine(rows)
    found["restart: calls"] = sum(each.callcount for each in profile.getstats())
    shutil.rmtree(copy)
    path.with_suffix(".part").write_text(json.dumps(found))
    path.with_suffix(".part").rename(path)


def report_on_signal(path):
    """Have the event loop report on the store that was opened last."""
    stores, open_store = deque(maxlen=1), write_back.WriteBackEngine.open
    write_back.WriteBackEngine.open = lambda *args: stores.append(open_store(*args)) or stores[0]
    signal.signal(signal.SIGUSR2, lambda *_: asyncio.get_running_loop().call_soon_threadsafe(report, path, stores[0]))


if __name__ == "__main__":
    scale_down()
    report_on_signal(Path(sys.argv.pop(1)))
    main()
