"""Makes RocksDB usable in a forked child.

RocksDB keeps its flush and compaction threads, and its table of locked files, in static variables. A child inherits
the variables without the threads, so its first flush would wait forever. It therefore loads a second copy of the
extension module, which starts with new variables.
"""

import importlib.machinery
import importlib.util
import os
import sys
import tempfile
from pathlib import Path
from types import ModuleType

from raftkv.errors import StorageError
from raftkv.storage.state.binding import require_rocksdb
from raftkv.support.native import memory_file, skip_exit_handlers

_EXTENSION = "rocksdict.rocksdict"
_current: ModuleType | None = None
_used_by: int | None = None
"""The process that has opened a database with `_current`."""


def usable_rocksdict() -> ModuleType:
    """Return the module with which this process opens databases.

    Raises:
        InvalidSettings: rocksdict is not installed.
        StorageError: the copy cannot be loaded.
    """
    global _current, _used_by
    if _current is None:
        require_rocksdb()
        _current = importlib.import_module("rocksdict")
    elif _used_by != os.getpid():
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
    if (descriptor := memory_file(b"rocksdict")) >= 0:  # the temporary directory may forbid executable files
        # The descriptor stays open, because the loader identifies libraries by their paths.
        path = f"/proc/self/fd/{descriptor}"
        Path(path).write_bytes(image)
        return _load(path)
    with tempfile.NamedTemporaryFile(suffix=".so") as file:
        Path(file.name).write_bytes(image)
        return _load(file.name)


def _load(path: str) -> ModuleType:
    loader = importlib.machinery.ExtensionFileLoader("_raftkv_forked.rocksdict", path)
    module = importlib.util.module_from_spec(importlib.machinery.ModuleSpec(loader.name, loader, origin=path))
    loader.exec_module(module)
    return module


def _skip_exit_handler() -> None:
    """RocksDB's exit handler would wait for the parent's threads, or crash the child after its work is done."""
    if _used_by is not None:
        skip_exit_handlers()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_skip_exit_handler)
