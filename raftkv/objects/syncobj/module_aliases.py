"""Makes PySyncObj's helper modules importable from this package, so that a program may change all its imports.

The aliases are the same module objects, so it makes no difference which imports were changed.
"""

import importlib
import sys
from typing import Final

_MODULES: Final = (
    *("atomic_replace", "dns_resolver", "encryptor", "fast_queue", "journal", "monotonic", "node", "pickle", "poller"),
    *("serializer", "syncobj_admin", "tcp_connection", "tcp_server", "transport", "utility", "version"),
)


def _install(package: str) -> None:
    for name in _MODULES:
        module = sys.modules[f"{package}.{name}"] = importlib.import_module(f"pysyncobj.{name}")
        setattr(sys.modules[package], name, module)


_install(__name__.rpartition(".")[0])
