"""Makes every fsync of an unmodified process fail with EIO, using strace's fault injection.

The failures begin shortly after `FailingFsync` is created and last until `end` returns; nothing else about the process
changes. `failed` says whether any fsync has failed yet. strace exits with the process or at `end`, which leaves the
process running. `unsupported_reason` reports when strace is missing or ptrace is not permitted.
"""

import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from raftkv_cli.polling import WaitTimeout, wait_until

ATTACH_SECONDS = 10.0
END_SECONDS = 10.0
_CALLS = "fsync,fdatasync"
_INJECTED = b"(INJECTED)"
_PROBE = """
import errno, os, sys
while sys.stdin.readline():
    try:
        os.fsync(sys.stdin.fileno())
    except OSError as error:
        if error.errno == errno.EIO:
            sys.exit(5)
"""
"""Calls fsync for each line of input. It does so on the pipe, so that it never waits for a busy disk."""


class FailingFsync:
    """Injects fsync failures into one process.

    Args:
        pid: The process id.
        record: The file in which strace logs each fsync and its path.
    """

    def __init__(self, pid: int, record: Path) -> None:
        self.record = record
        options = ["-f", "-y", "-e", f"trace={_CALLS}", "-e", f"inject={_CALLS}:error=EIO", "-e", "signal=none"]
        self._strace = subprocess.Popen(
            ["strace", *options, "-o", str(record), "-p", str(pid)],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )

    @property
    def failed(self) -> bool:
        """Whether at least one fsync has failed."""
        return self.record.exists() and _INJECTED in self.record.read_bytes()

    @property
    def ended(self) -> bool:
        """Whether strace has exited."""
        return self._strace.poll() is not None

    def end(self) -> None:
        """Detach from the process, if it is still running."""
        self._strace.terminate()
        self._strace.wait(END_SECONDS)


def unsupported_reason() -> str | None:
    """Try the injection on a test process. Return why it does not work on this machine, or None if it does."""
    if sys.platform != "linux":
        return "injecting fsync failures needs strace on Linux"
    if shutil.which("strace") is None:
        return "injecting fsync failures needs strace, which is not installed"
    with tempfile.TemporaryDirectory(prefix="raftkv-chaos-") as directory:
        process = subprocess.Popen([sys.executable, "-S", "-c", _PROBE], stdin=subprocess.PIPE)
        fault = FailingFsync(process.pid, Path(directory) / "strace")
        try:
            if not _gets_error(process, fault):
                return "strace cannot attach to processes here (ptrace is not permitted)"
        except WaitTimeout:
            return f"strace did not make the fsync of a test process fail within {ATTACH_SECONDS:g} s"
        finally:
            process.kill()
            process.communicate()
            fault.end()
    return None


def _gets_error(process: subprocess.Popen[bytes], fault: FailingFsync) -> bool:
    """Return whether the test process, which only calls fsync, gets an injected error.

    Raises:
        WaitTimeout: strace neither injected the error nor gave up.
    """

    def told() -> bool:
        if process.stdin is not None and process.poll() is None:
            try:
                process.stdin.write(b"\n")
                process.stdin.flush()
            except BrokenPipeError:
                return False
        return process.poll() == 5 or fault.ended

    wait_until("a failed fsync", told, ATTACH_SECONDS)
    return fault.failed
