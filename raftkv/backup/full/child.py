"""Runs a `BackupSet` in a child process, so that a file system's library takes none of the node's memory or threads.

The two exchange length-prefixed frames over the child's standard input and output. The parent sends the `Destination`,
and then requests, each of which gets one reply. Before its reply, the child may report progress or ask for a page. An
empty page ends the backup.

The child exits after an error, and at the end of its input. It then discards an unfinished backup, also if the node
was killed.
"""

import os
import signal
import struct
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import IO, Final, cast

import msgspec

from raftkv.backup.full import requests
from raftkv.backup.full.archive import Progress, no_progress
from raftkv.backup.full.manifest import Manifest, Source
from raftkv.backup.full.requests import Destination
from raftkv.backup.stores.location import redacted
from raftkv.errors import BackupError, RaftkvError
from raftkv.support.interpreter import child_command

CLEANUP_S: Final = 60.0
"""How long the child may take to discard an unfinished backup."""

_LENGTH: Final = struct.Struct("<I")
_PROGRESS: Final = b"progress"
_NEXT_PAGE: Final = b"next page"
_PROGRESS_EVERY_S: Final = 0.2


def write_frame(pipe: IO[bytes], data: bytes) -> None:
    """Send one frame."""
    pipe.write(_LENGTH.pack(len(data)))
    pipe.write(data)
    pipe.flush()


def read_frame(pipe: IO[bytes]) -> bytes:
    """Return the next frame. Raises `EOFError` if the other process has closed the pipe."""
    if len(header := pipe.read(_LENGTH.size)) == _LENGTH.size:
        [length] = _LENGTH.unpack(header)
        if len(data := pipe.read(length)) == length:
            return data
    raise EOFError


class ChildProcess:
    """A new process that runs `module`, and answers frames. `on_progress` is called while a request advances.

    Raises:
        BackupError: the process cannot be started.
    """

    def __init__(self, module: str, on_progress: Callable[[], None]) -> None:
        self._on_progress = on_progress
        try:
            # Its own session keeps Ctrl-C away. Libraries' messages would break the log's format, and may hold secrets.
            self._process = subprocess.Popen(
                child_command(module, "-P", "-m", module),
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.DEVNULL,
                env=os.environ | {"PYTHONPATH": os.pathsep.join(sys.path)},
                start_new_session=True,
            )
        except OSError as error:
            raise BackupError(f"cannot start the backup process: {error}") from error
        self._input, self._output = cast(IO[bytes], self._process.stdin), cast(IO[bytes], self._process.stdout)

    def close(self) -> None:
        """End the process, once it has discarded any unfinished backup."""
        with suppress(OSError):
            self._input.close()
        with suppress(subprocess.TimeoutExpired):
            self._process.wait(CLEANUP_S)
        self.kill()
        self._process.wait()
        self._output.close()

    def kill(self) -> None:
        """End the process now. Thread-safe."""
        self._process.kill()

    def has_exited(self) -> bool:
        """Return whether the process has ended."""
        return self._process.poll() is not None

    def _send(self, data: bytes) -> None:
        with suppress(OSError):  # the child has exited, and `_receive` raises the reason
            write_frame(self._input, data)

    def _receive[Result](self, result: type[Result], pages: Iterable[bytes] = ()) -> Result:
        remaining = iter(pages)
        try:
            while (frame := read_frame(self._output)) in (_PROGRESS, _NEXT_PAGE):
                self._on_progress()
                if frame == _NEXT_PAGE:
                    self._send(next(remaining, b""))
            failure, value = msgspec.json.decode(frame)
        except EOFError:
            code = self._process.wait()
            how = f"was killed by signal {-code}, perhaps for lack of memory" if code < 0 else f"exited with {code}"
            raise BackupError(f"the backup process {how}") from None
        if failure is not None:
            raise BackupError(failure)
        return msgspec.convert(value, result)


class ChildBackupSet(ChildProcess):
    """A `BackupSet` in a new process. After an error, only `close` may be called."""

    def __init__(self, destination: Destination, on_progress: Callable[[], None] = lambda: None) -> None:
        super().__init__(__name__, on_progress)
        self._send(msgspec.json.encode(destination))

    def newest_ms(self, not_after_ms: int) -> int:
        """See `BackupSet`."""
        return self._call(requests.NewestTime(not_after_ms))

    def check_not_moved(self) -> None:
        """See `BackupSet`."""
        self._call(requests.CheckNotMoved())

    def newest_has_slots(self, slots: range) -> bool:
        """See `BackupSet`."""
        return self._call(requests.NewestHasSlots(slots.start, slots.stop))

    def add(
        self, source: Source, pages: Iterable[bytes], passphrase: bytes | None, progress: Progress = no_progress
    ) -> Manifest:
        """See `BackupSet`. It reports progress only to `on_progress`."""
        return self._call(requests.Add(source, passphrase), pages)

    def prune(self, verified: Source, keep: int, period_ms: int = 0, begun_ms: int = 0) -> list[str]:
        """See `BackupSet`."""
        return self._call(requests.Prune(verified, keep, period_ms, begun_ms))

    def unrelated(self) -> list[str]:
        """See `BackupSet`."""
        return self._call(requests.Unrelated())

    def unreadable(self) -> list[str]:
        """See `BackupSet`."""
        return self._call(requests.Unreadable())

    def _call[Result](self, request: requests.Request[Result], pages: Iterable[bytes] = ()) -> Result:
        self._send(msgspec.json.encode(request))
        return cast("Result", self._receive(request.result, pages))


class Parent:
    """The child's side of the pipes. Creating it sets this process up as a child."""

    def __init__(self) -> None:
        self._calls, self._replies = sys.stdin.buffer, os.fdopen(os.dup(1), "wb")
        self._lock = threading.Lock()
        self._next_progress_s = 0.0
        os.dup2(2, 1)  # a library may print
        signal.signal(signal.SIGTERM, signal.SIG_IGN)  # if a supervisor signals all processes, the node ends this one
        with suppress(OSError):  # when memory runs out, Linux should kill this process rather than the node
            Path("/proc/self/oom_score_adj").write_text("1000", encoding="ascii")

    def receive(self) -> bytes:
        """Return the next frame. Raises `EOFError` when the node has gone."""
        return read_frame(self._calls)

    def send(self, data: bytes) -> None:
        """Send one frame, unless the node has gone. Thread-safe."""
        with self._lock, suppress(OSError):
            write_frame(self._replies, data)

    def report_progress(self) -> None:
        """Notify the node that its request advances. Thread-safe."""
        if time.monotonic() >= self._next_progress_s:
            self._next_progress_s = time.monotonic() + _PROGRESS_EVERY_S
            self.send(_PROGRESS)

    def pages(self) -> Iterator[bytes]:
        """Yield the pages of the backup that the node has begun."""
        self.send(_NEXT_PAGE)
        while page := self.receive():
            yield page
            self.send(_NEXT_PAGE)


def failure_reply(error: Exception) -> bytes:
    """Return the reply that makes the parent raise `BackupError`."""
    if isinstance(error, msgspec.ValidationError):
        error = BackupError("the backup process is of another release than the node; restart the node")
    reason = str(error) if isinstance(error, RaftkvError) else f"{type(error).__name__}: {redacted(str(error))}"
    return msgspec.json.encode([reason.encode(errors="replace").decode(), None])


def main() -> None:
    """Answer the node's requests, and then end this process."""
    parent = Parent()
    decoder = msgspec.json.Decoder(requests.AnyRequest)
    try:
        destination = msgspec.json.decode(parent.receive(), type=Destination)
        if destination.at_exit is not None:
            destination.at_exit.apply(destination.where, destination.cluster_id, parent.report_progress)
        backups = destination.open(parent.report_progress)
        session = requests.Session(backups, parent.pages, parent.report_progress)
        while True:
            parent.send(msgspec.json.encode([None, decoder.decode(parent.receive()).run(session)]))
    except Exception as error:
        parent.send(failure_reply(error))
    os._exit(0)  # a library's threads and exit handlers must not keep the node waiting


if __name__ == "__main__":
    main()
