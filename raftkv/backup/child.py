"""Runs a `BackupSet` in a child process, so that a file system's library takes none of the node's memory or threads.

The two exchange length-prefixed frames over the child's standard input and output. The parent sends the `Destination`,
and then calls, each of which gets one reply. The pages of `add` follow its call, and end with an empty frame.

The child exits after an error, and at the end of its input. It then discards an unfinished backup, also if the node
was killed.
"""

from __future__ import annotations

import os
import signal
import struct
import subprocess
import sys
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import IO, Any, Final, TypeVar, cast

import msgspec
from msgspec import Struct

from raftkv.backup.archive import Progress, no_progress
from raftkv.backup.location import check_exists, locate, no_warning, redacted
from raftkv.backup.manifest import Manifest, Source
from raftkv.backup.retention import BackupSet
from raftkv.backup.urls import is_s3_or_sftp
from raftkv.codec.origin import Origin
from raftkv.errors import BackupError, RaftkvError

CLEANUP_S: Final = 60.0
"""How long the child may take to discard an unfinished backup."""

_LENGTH: Final = struct.Struct("<I")
_Result = TypeVar("_Result")


class Destination(Struct, frozen=True):
    """Where the scheduled backups of a cluster are, and what identifies them."""

    where: str
    cluster_name: str
    cluster_id: str
    origin: Origin
    must_exist: bool = False

    def open(self, warn: Callable[[str], None] = no_warning) -> BackupSet:
        """Return the backups, in this process. Warns and raises like `locate`."""
        location = locate(self.where, what="the backup destination", warn=warn)
        if self.must_exist:
            check_exists(location)
        return BackupSet(location, self.cluster_name, self.cluster_id, self.origin)


def only_child_reaches(where: str) -> bool:
    """Return whether this process can no longer reach `where` by itself, because its main thread has ended.

    asyncio then cannot look up names, and the libraries' exit handlers close their connections.
    """
    return is_s3_or_sftp(where) and not threading.main_thread().is_alive()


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
    """A new process that runs `module`, and answers frames.

    Raises:
        BackupError: the process cannot be started.
    """

    def __init__(self, module: str) -> None:
        try:
            # Its own session keeps Ctrl-C away. Libraries' messages would break the log's format, and may hold secrets.
            self._process = subprocess.Popen(
                [sys.executable, "-P", "-m", module],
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

    def _send(self, data: bytes) -> bool:
        """Return False if the child has exited. `_receive` then raises the reason."""
        try:
            write_frame(self._input, data)
        except OSError:
            return False
        return True

    def _receive(self, result: type[_Result]) -> _Result:
        try:
            failure, value = msgspec.json.decode(read_frame(self._output))
        except EOFError:
            code = self._process.wait()
            how = f"was killed by signal {-code}, perhaps for lack of memory" if code < 0 else f"exited with {code}"
            raise BackupError(f"the backup process {how}") from None
        if failure is not None:
            raise BackupError(failure)
        return msgspec.convert(value, result)


class ChildBackupSet(ChildProcess):
    """A `BackupSet` in a new process. After an error, only `close` may be called."""

    def __init__(self, destination: Destination) -> None:
        super().__init__(__name__)
        self._send(msgspec.json.encode(destination))

    def warnings(self) -> list[str]:
        """Return the warnings from opening the destination."""
        return self._call(list[str], "warnings")

    def newest_ms(self, not_after_ms: int) -> int:
        """See `BackupSet`."""
        return self._call(int, "newest_ms", not_after_ms)

    def newest_has_slots(self, slots: range) -> bool:
        """See `BackupSet`."""
        return self._call(bool, "newest_has_slots", slots.start, slots.stop)

    def add(
        self, source: Source, pages: Iterable[bytes], passphrase: bytes | None, progress: Progress = no_progress
    ) -> Manifest:
        """See `BackupSet`. It reports no progress."""
        if self._send(msgspec.json.encode(["add", source, passphrase])) and all(map(self._send, pages)):
            self._send(b"")
        return self._receive(Manifest)

    def prune(self, verified: Source, keep: int) -> list[str]:
        """See `BackupSet`."""
        return self._call(list[str], "prune", verified, keep)

    def unrelated(self) -> list[str]:
        """See `BackupSet`."""
        return self._call(list[str], "unrelated")

    def unreadable(self) -> list[str]:
        """See `BackupSet`."""
        return self._call(list[str], "unreadable")

    def _call(self, result: type[_Result], *call: object) -> _Result:
        self._send(msgspec.json.encode(call))
        return self._receive(result)


def _pages(calls: IO[bytes]) -> Iterator[bytes]:
    while page := read_frame(calls):
        yield page


def _execute(backups: BackupSet, warnings: list[str], call: list[Any], calls: IO[bytes]) -> object:
    match call:
        case ["warnings"]:
            return warnings
        case ["newest_ms", not_after_ms]:
            return backups.newest_ms(not_after_ms)
        case ["newest_has_slots", start, stop]:
            return backups.newest_has_slots(range(start, stop))
        case ["add", source, passphrase]:
            key = None if passphrase is None else msgspec.convert(passphrase, bytes)
            return backups.add(msgspec.convert(source, Source), _pages(calls), key)
        case ["prune", verified, keep]:
            return backups.prune(msgspec.convert(verified, Source), keep)
        case ["unrelated"]:
            return backups.unrelated()
        case ["unreadable"]:
            return backups.unreadable()
    raise BackupError("the backup process is of another release than the node; restart the node")


def become_child() -> tuple[IO[bytes], IO[bytes]]:
    """Set this process up as a child. Return the pipes for the calls and for the replies."""
    calls, replies = sys.stdin.buffer, os.fdopen(os.dup(1), "wb")
    os.dup2(2, 1)  # a library may print
    signal.signal(signal.SIGTERM, signal.SIG_IGN)  # if a supervisor signals all processes, the node ends this one
    with suppress(OSError):  # when memory runs out, Linux should kill this process rather than the node
        Path("/proc/self/oom_score_adj").write_text("1000", encoding="ascii")
    return calls, replies


def failure_reply(error: Exception) -> bytes:
    """Return the reply that makes the parent raise `BackupError`."""
    reason = str(error) if isinstance(error, RaftkvError) else f"{type(error).__name__}: {redacted(str(error))}"
    return msgspec.json.encode([reason.encode(errors="replace").decode(), None])


def _serve() -> None:
    """The child's main function."""
    calls, replies = become_child()
    warnings: list[str] = []
    try:
        backups = msgspec.json.decode(read_frame(calls), type=Destination).open(warnings.append)
        while True:
            result = _execute(backups, warnings, msgspec.json.decode(read_frame(calls)), calls)
            write_frame(replies, msgspec.json.encode([None, result]))
    except Exception as error:
        with suppress(OSError):  # the node has gone
            write_frame(replies, failure_reply(error))


if __name__ == "__main__":
    _serve()
    os._exit(0)  # a library's threads and exit handlers must not keep the node waiting
