"""Makes RocksDB usable in a forked child.

RocksDB keeps its flush and compaction threads, and its table of locked files, in static variables. A child inherits
the variables without the threads, so its first flush would wait forever. It therefore loads a second copy of the
extension module, which starts with new variables.

RocksDB's exit handler joins those threads, which crashes a child. With glibc, the child skips the handler. No other C
library gives a handler the exit status, so there the parent stops its idle threads for the moment of the fork. A thread
that is still busy then can still crash the child's exit.
"""

from __future__ import annotations

import ctypes
import importlib.machinery
import importlib.util
import os
import sys
import tempfile
import threading
import time
from contextlib import AbstractContextManager, nullcontext
from pathlib import Path
from types import ModuleType

import rocksdict

from raftkv.errors import StorageError
from raftkv.forks import per_process

FLUSH_THREADS = 1
COMPACTION_THREADS = 3
_STOP_SECONDS = 0.02
"""The time that idle threads get to end. RocksDB cannot wait for them."""
_LOCK_SECONDS = 1.0

_EXTENSION = "rocksdict.rocksdict"
_MFD_CLOEXEC = 1
_current: ModuleType = rocksdict
_used_by: int | None = None
"""The process that has opened a database with `_current`."""
_threads_lock = per_process(threading.RLock)
_stopped_by = per_process(set[int])
"""The thread that has stopped RocksDB's threads, if any."""


def usable_rocksdict() -> ModuleType:
    """Return the module with which this process opens databases.

    Raises:
        StorageError: the copy cannot be loaded.
    """
    global _current, _used_by
    if _used_by not in (None, os.getpid()):
        try:
            _current = _load_copy()
        except (OSError, ImportError) as error:
            raise StorageError(
                f"RocksDB cannot be loaded again in this forked process ({error}); start the node before the fork or "
                "after it, not both"
            ) from error
    _used_by = os.getpid()
    return _current


def _load_copy() -> ModuleType:
    image = Path(sys.modules[_EXTENSION].__file__ or "").read_bytes()
    if (descriptor := _memory_file()) >= 0:  # the temporary directory may forbid executable files
        # The descriptor stays open, because the loader identifies libraries by their paths.
        path = f"/proc/self/fd/{descriptor}"
        Path(path).write_bytes(image)
        return _load(path)
    with tempfile.NamedTemporaryFile(suffix=".so") as file:
        Path(file.name).write_bytes(image)
        return _load(file.name)


def _memory_file() -> int:
    """Return the descriptor of a new file in memory, or -1. Portable builds of Python lack `os.memfd_create`."""
    create = getattr(ctypes.CDLL(None), "memfd_create", None) if sys.platform == "linux" else None
    return -1 if create is None else int(create(b"rocksdict", _MFD_CLOEXEC))


def _load(path: str) -> ModuleType:
    loader = importlib.machinery.ExtensionFileLoader("_raftkv_forked.rocksdict", path)
    module = importlib.util.module_from_spec(importlib.machinery.ModuleSpec(loader.name, loader, origin=path))
    loader.exec_module(module)
    return module


def keeping_threads() -> AbstractContextManager[object]:
    """Guard a call that waits for RocksDB's threads under the GIL. A forking thread could never restart them."""
    return nullcontext() if _has_on_exit() else _threads_lock()


def _has_on_exit() -> bool:
    return sys.platform != "win32" and hasattr(ctypes.CDLL(None), "on_exit")


def _set_threads(flushing: int, compacting: int) -> None:
    environment = _current.Env()
    environment.set_high_priority_background_threads(flushing)
    environment.set_low_priority_background_threads(compacting)


def _stop_threads() -> None:
    if _used_by == os.getpid() and not _has_on_exit() and _threads_lock().acquire(timeout=_LOCK_SECONDS):
        _stopped_by().add(threading.get_ident())
        _set_threads(0, 0)
        time.sleep(_STOP_SECONDS)


def _restart_threads() -> None:
    if threading.get_ident() in _stopped_by():
        _set_threads(FLUSH_THREADS, COMPACTION_THREADS)
        _stopped_by().clear()
        _threads_lock().release()


def _skip_exit_handler() -> None:
    """Handlers run newest first, so `_exit` precedes RocksDB's."""
    if _used_by is not None and _has_on_exit():
        c_library = ctypes.CDLL(None)
        c_library.on_exit(c_library._exit, None)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_stop_threads, after_in_parent=_restart_threads, after_in_child=_skip_exit_handler)
