"""Checks that RocksDB's binding is installed. It does not exist for Python 3.15, where raftkv is only a client.

Every module can be imported without it. Code that starts a node or opens a state calls `require_rocksdb` before it
creates a file or a process.
"""

import sys
from importlib.util import find_spec

from raftkv.errors import InvalidSettings


def require_rocksdb() -> None:
    """Raise `InvalidSettings` unless rocksdict is installed. This does not load it."""
    if find_spec("rocksdict") is not None:
        return
    major, minor = sys.version_info[:2]
    if (major, minor) < (3, 15):
        raise InvalidSettings("a node needs the package rocksdict; install raftkv again, with its dependencies")
    raise InvalidSettings(
        f"Python {major}.{minor} cannot run a node or open its data, because the package rocksdict (RocksDB) is not "
        f"available for it. Use Python 3.14 for this: run `python3.14 -m venv .venv-3.14`, or `uv venv --seed "
        f"--python 3.14 .venv-3.14` if it is not installed. Then run `. .venv-3.14/bin/activate`, and install raftkv. "
        f"Programs on {major}.{minor} can connect as clients"
    )
