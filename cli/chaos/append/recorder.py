"""Writes a history as Jepsen does: one EDN map on each line, for the start of a transaction or for its outcome.

The order of the lines is the real-time order on which the verdict rests. So a client records a transaction before it
sends anything, and the outcome after the reply. Keys and elements are integers.
"""

import json
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from raftkv.support.text.terminal import printable
from raftkv_cli.chaos.append.history import Append, Operation

MAX_ERROR_CHARACTERS = 200


class Recorder:
    """Writes entries to the file `path`, with their index and the nanoseconds since the start. Thread-safe."""

    def __init__(self, path: Path) -> None:
        self.error: OSError | None = None
        """Why the file is incomplete. A history with a gap could show anomalies that never happened."""
        self._file = path.open("w", encoding="utf-8")
        self._index = 0
        self._began_ns = time.monotonic_ns()
        self._lock = threading.Lock()

    def transaction(
        self, kind: str, process: int, operations: Sequence[Operation], via: str, node: str | None, error: str = ""
    ) -> None:
        """Record a transaction's start if `kind` is "invoke", and otherwise its `Outcome`.

        Args:
            kind: The entry's type.
            process: The client. After an unknown outcome it needs a new number, because the transaction may still run.
            operations: The reads and appends.
            via: How the transaction is sent.
            node: The node that it is sent to, if that is known.
            error: Why it failed, or why its outcome is unknown.
        """
        fields = f":type :{kind}, :process {process}, :f :txn, :value [{' '.join(map(_operation, operations))}]"
        fields += f", :via :{via}"
        if node is not None:
            fields += f", :node {_string(node)}"
        if error:
            fields += f", :error {_string(error[:MAX_ERROR_CHARACTERS])}"
        self._write(fields)

    def fault(self, name: str) -> None:
        """Record that the nemesis has injected a fault."""
        self._write(f":type :info, :process :nemesis, :f :{name.replace(' ', '-')}, :value nil")

    def close(self) -> None:
        """Write what is buffered, and close the file."""
        with self._writing():
            self._file.close()

    @contextmanager
    def _writing(self) -> Iterator[None]:
        with self._lock:
            try:
                yield
            except OSError as error:
                self.error = error

    def _write(self, fields: str) -> None:
        with self._writing():
            self._file.write(f"{{:index {self._index}, :time {time.monotonic_ns() - self._began_ns}, {fields}}}\n")
            self._index += 1


def _operation(operation: Operation) -> str:
    if isinstance(operation, Append):
        return f"[:append {operation.key} {operation.element}]"
    elements = "nil" if operation.elements is None else f"[{' '.join(map(str, operation.elements))}]"
    return f"[:r {operation.key} {elements}]"


def _string(text: str) -> str:
    return json.dumps(printable(text), ensure_ascii=False)  # only quotes and backslashes need escapes, as in JSON
