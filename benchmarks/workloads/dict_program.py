"""The process that `dict_reads` measures. For each JSON request on standard input, it prints one figure.

Another version's interpreter runs this file by its path, so it uses only raftkv's public API.
"""

import json
import os
import sys
import time
from collections.abc import Callable
from functools import cache
from pathlib import Path
from typing import Any, Final

VALUE: Final = "x" * 100
DOCUMENT: Final = {"name": "alice", "visits": 7, "tags": ["new", "admin"]}
_BURST_SECONDS: Final = 0.1
_TIMEOUT_S: Final = 300


@cache
def _keys(count: int) -> list[str]:
    return [f"key:{number}" for number in range(count)]


def _read(items: Any, keys: list[str]) -> None:
    for key in keys:
        items[key]


def _per_second(work: Callable[[], object], seconds: float = _BURST_SECONDS) -> float:
    began, count = time.perf_counter(), 0
    while not count or time.perf_counter() < began + seconds:
        work()
        count += 1
    return count / (time.perf_counter() - began)


class Reads:
    """The measurements that both systems have. Each returns items per second."""

    def fill(self, count: int, value: object) -> Any:
        """Return a dict that has just been given `count` items with `value`, and has no others."""
        raise NotImplementedError

    def write(self, items: Any) -> None:
        """Change one item, and wait until a read would see that."""
        raise NotImplementedError

    def first(self, count: int) -> float:
        """Read each key once."""
        items = self.fill(count, VALUE)
        return count * _per_second(lambda: _read(items, _keys(count)), 0)

    def repeated(self, count: int, value: object, with_write: bool = False) -> float:
        """Read all keys again and again, if `with_write` with one write in each pass."""
        items = self.fill(count, value)

        def one_pass() -> None:
            if with_write:
                self.write(items)
            _read(items, _keys(count))

        one_pass()
        return count * _per_second(one_pass)


class PySyncObj(Reads):
    """A `ReplDict` on one node, with the settings that make its writes quickest."""

    def __init__(self, peer: str) -> None:
        from pysyncobj import SyncObj, SyncObjConf
        from pysyncobj.batteries import ReplDict

        self._items = ReplDict()
        settings = SyncObjConf(appendEntriesUseBatch=False, autoTickPeriod=0.0001)
        self._owner = SyncObj(peer, [], settings, consumers=[self._items])

    def fill(self, count: int, value: object) -> Any:
        separate_objects = json.loads(json.dumps(dict.fromkeys(_keys(count), value)))
        self._items.reset(separate_objects, sync=True, timeout=_TIMEOUT_S)
        return self._items

    def write(self, items: Any) -> None:
        items.set("key:0", VALUE, sync=True, timeout=_TIMEOUT_S)


class Raftkv(Reads):
    """A `ReplicatedDict` on one embedded node."""

    def __init__(self, peer: str, directory: str) -> None:
        import raftkv

        node = raftkv.Node(directory, client=None, peer=peer).start()
        self._open = cache(lambda name: raftkv.ReplicatedDict(node, name).within(_TIMEOUT_S))

    def fill(self, count: int, value: object) -> Any:
        items = self._open("bench")
        items.clear()
        items.load((key, value) for key in _keys(count))
        return items

    def write(self, items: Any) -> None:
        items["key:0"] = VALUE

    def open_dicts(self, count: int) -> float:
        """Open `count` more dicts, read from each, and return how many have the key."""
        return sum("key:0" in self._open(f"other:{number}") for number in range(count))

    def writes(self) -> float:
        """Write to a dict that has been read."""
        items = self.fill(1_000, VALUE)
        _read(items, _keys(1_000))
        return _per_second(lambda: self.write(items))

    def load(self, count: int) -> float:
        """Load an empty dict."""
        return count * _per_second(lambda: self.fill(count, VALUE), 0)

    def loop(self, count: int) -> float:
        """Loop over `items()`."""
        items = self._open("large")
        if not items:
            items.load((f"key:{number}", f"{number:0100}") for number in range(count))
        return count * _per_second(lambda: sum(1 for _ in items.items()), 0)

    def peak_memory(self, count: int) -> float:
        """Return the memory that a loop over `count` values of 1,000 bytes adds, as a multiple of them. Needs Linux."""
        items = self._open("long")
        items.load((f"key:{number}", os.urandom(500).hex()) for number in range(count))
        before = _memory_bytes("VmRSS")
        size_bytes = sum(len(value) for _, value in items.items())
        return (_memory_bytes("VmHWM") - before) / size_bytes


def _memory_bytes(name: str) -> int:
    return 1024 * int(Path("/proc/self/status").read_text().partition(f"{name}:")[2].split()[0])


if __name__ == "__main__":
    program = PySyncObj(sys.argv[2]) if sys.argv[1] == "PySyncObj" else Raftkv(*sys.argv[2:])
    for line in sys.stdin:
        method, *arguments = json.loads(line)
        print(getattr(program, method)(*arguments), flush=True)
