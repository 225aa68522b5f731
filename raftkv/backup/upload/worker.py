"""Runs requests to the destination with a limit on their time without progress: in a thread, which may pass them on to a child process.

A request that hangs is left to its thread, and its child is killed. The next request gets a new thread and a new
session. If the old upload ends after all, its log segment is a side branch.

With `take_over`, clients wait for these requests. So a silent one is *hedged*: a second thread repeats it, and the first
answer counts. Both copies begin within the call, so a listing still follows the upload before it.

An embedded node stops after its program's exit handlers. By then it needs a child for its last upload.
"""

import os
import time
from collections.abc import Callable
from concurrent.futures import Future, wait
from functools import partial
from queue import SimpleQueue
from typing import Any, Final, cast

import msgspec

from raftkv.backup.full.child import ChildProcess, Parent, failure_reply
from raftkv.backup.stores.at_exit import ExitSettings, StoreSettings, only_child_reaches
from raftkv.backup.stores.location import Location
from raftkv.backup.upload.requests import Add, AnyRequest, Open, Preload, Request, Session
from raftkv.errors import BackupError, Unavailable
from raftkv.support.threads import NodeThread

MAX_HUNG: Final = 8
"""How many threads may hang. Each holds one segment."""
SLOWEST_BYTES_PER_S: Final = 100_000
"""Buffers in the network can hide the progress of a whole segment. It counts as advancing for its time at this rate."""
_LOADING_S: Final = 30.0
"""How long loading the library counts as advancing. On a throttled CPU, that takes many seconds."""
HEDGE_AFTER_S: Final = 1.0
"""The silence after which a request is hedged, unless the last one of its kind took more than half as long."""
_MAX_OVERTAKEN: Final = 32
_MAX_FACTOR: Final = 16
_POLL_S: Final = 0.1


class _Start(msgspec.Struct, frozen=True, array_like=True):
    """The first frame that a child gets."""

    where: bytes
    passphrase: bytes | None
    at_exit: ExitSettings | None = None


class _ChildSession(ChildProcess):
    """A `Session` in a new process."""

    def __init__(
        self, where: str, passphrase: bytes | None, at_exit: ExitSettings | None, on_progress: Callable[[], None]
    ) -> None:
        super().__init__(__name__, on_progress)
        self._send(msgspec.msgpack.encode(_Start(os.fsencode(where), passphrase, at_exit)))

    def call[Result](self, request: Request[Result]) -> Result:
        self._send(msgspec.msgpack.encode(request))
        return cast("Result", self._receive(request.result))


class _Runner:
    """A thread that runs the requests of one session."""

    def __init__(
        self,
        where: str,
        passphrase: bytes | None,
        connected: Location | None,
        settings: StoreSettings,
        *,
        in_child: bool,
    ) -> None:
        self._settings = settings
        self._session = Session(where, passphrase, self._note_progress)
        self._session.connected = connected
        self._where = where
        self._passphrase = passphrase
        self._in_child = in_child
        self.progress_s = self.submitted_s = 0.0
        self._child: _ChildSession | None = None
        self.jobs: SimpleQueue[tuple[Request[Any], Future[Any]] | None] = SimpleQueue()
        self.thread = NodeThread(target=self._work, name="raftkv-backup-request", daemon=True)
        self.thread.start()

    def submit[Result](self, request: Request[Result]) -> Future[Result]:
        future: Future[Result] = Future()
        self.submitted_s = time.monotonic()
        self.jobs.put((request, future))
        return future

    def end(self) -> None:
        self.jobs.put(None)
        self._session.close()
        if (child := self._child) is not None:
            child.kill()

    def _note_progress(self) -> None:
        self.progress_s = time.monotonic()

    def _work(self) -> None:
        for request, future in iter(self.jobs.get, None):
            try:
                future.set_result(self._live_child().call(request) if self._in_child else self._call(request))
            except Exception as error:
                future.set_exception(error)
        self._session.close()
        if self._child is not None:
            self._child.close()

    def _call[Result](self, request: Request[Result]) -> Result:
        result = self._session.call(request)
        if isinstance(request, Add):
            self._settings.note_upload(self._session.opened_with)
        return result

    def _live_child(self) -> _ChildSession:
        if self._child is not None and self._child.has_exited():
            self._child.close()
            self._child = None
        if self._child is None:
            self._child = _ChildSession(self._where, self._passphrase, self._settings.for_child(), self._note_progress)
        return self._child


class Worker:
    """A `Caller` for one thread.

    Args:
        where, passphrase: the destination, and its key.
        timeout_s: the limit. It doubles each time that it is exceeded, because not every store shows its progress.
        is_stopping: ends the wait for a request.
        in_child: keep the destination's library out of this process.
        connected: see `Session`.
        hedges: repeat a silent request in a second thread.
        settings: what all of a node's workers know about reaching its store.

    Attributes:
        progress_s: the monotonic time at which a request last advanced or succeeded.
    """

    def __init__(
        self,
        where: str,
        passphrase: bytes | None,
        timeout_s: float,
        is_stopping: Callable[[], bool],
        *,
        in_child: bool,
        connected: Location | None = None,
        hedges: bool = False,
        settings: StoreSettings | None = None,
    ) -> None:
        self._where = where
        self._new_runner = partial(_Runner, where, passphrase, connected, settings or StoreSettings())
        self.progress_s = 0.0
        self._opened: Open | None = None
        self._timeout_s = timeout_s
        self._is_stopping = is_stopping
        self._in_child = in_child
        # `Preload` waits only for the CPU. Ending it would leave its work to the first upload after a failover.
        self._limits_s: dict[type, float] = {Preload: _MAX_FACTOR * timeout_s}
        self._hung: list[_Runner] = []
        self._hedges = hedges
        self._latencies_s: dict[type, float] = {}
        self._second: _Runner | None = None
        """Runs the other copy of the current request."""
        self._overtaken: list[_Runner] = []
        # Started in advance, because some Python versions cannot start a thread while the interpreter exits.
        self._runner: _Runner | None = self._new_runner(in_child=in_child)
        self._runner_for_exit = self._new_runner(in_child=True) if "://" in where and not in_child else None

    def call[Result](self, request: Request[Result]) -> Result:
        """Return the result of `request`. Raises `BackupError`, or `Unavailable` if the node is stopping."""
        if self._is_stopping():
            raise Unavailable("the node is stopping")
        if self._is_exiting():
            self._end_runner()
            self._runner, self._runner_for_exit, self._in_child = self._runner_for_exit, None, True
            self.call(Preload())
            if self._opened is not None and not isinstance(request, Open):
                self.call(self._opened)
        if isinstance(request, Open):
            self._opened = request
        if self._runner is None:
            self._hung = [runner for runner in self._hung if runner.thread.is_alive()]
            if len(self._hung) >= MAX_HUNG:
                raise BackupError(f"{MAX_HUNG} requests to the backup destination hang; if it works, restart the node")
            self._runner = self._new_runner(in_child=self._in_child)
        try:
            return self._wait_for(request, self._runner)
        finally:
            self.progress_s = min(self.progress_s, time.monotonic())
            self._end_second()

    def _wait_for[Result](self, request: Request[Result], runner: _Runner) -> Result:
        future = runner.submit(request)
        hedge: Future[Result] | None = None
        started_s, limit_s = time.monotonic(), self._limits_s.get(type(request), self._timeout_s)
        if isinstance(request, Add):
            size = sum(len(record.payload) for record in request.content.records)
            self.progress_s = started_s + size / SLOWEST_BYTES_PER_S
        elif isinstance(request, Preload):
            self.progress_s = started_s + _LOADING_S
        while not wait([future], _POLL_S).done:
            if self._is_stopping():
                self.close()
                raise Unavailable("the node is stopping")
            if self._is_exiting():
                return self.call(request)
            self.progress_s = max(self.progress_s, runner.progress_s)
            silent_s = time.monotonic() - max(started_s, self.progress_s)
            hedge = hedge or self._hedge(request, silent_s)
            if self._second is not None and hedge is not None and hedge.done() and hedge.exception() is None:
                runner, self._second = self._second, runner
                self._runner, future = runner, hedge
            elif silent_s > limit_s:
                self._hung.append(runner)
                self._end_runner()
                self._limits_s[type(request)] = min(2 * limit_s, _MAX_FACTOR * self._timeout_s)
                raise BackupError(f"the backup destination did not answer within {limit_s:g} s")
        if time.monotonic() - started_s < self._timeout_s / 2:
            self._limits_s.pop(type(request), None)
        result = future.result()
        self.progress_s = time.monotonic()
        self._latencies_s[type(request)] = self.progress_s - runner.submitted_s
        return result

    def _hedge[Result](self, request: Request[Result], silent_s: float) -> Future[Result] | None:
        """Repeat `request` if that is due. A store that is always slow does not get every request twice."""
        due_s = max(HEDGE_AFTER_S, 2 * self._latencies_s.get(type(request), 0.0))
        if not self._hedges or self._in_child or self._opened is None or silent_s < due_s:
            return None
        self._overtaken = [runner for runner in self._overtaken if runner.thread.is_alive()]
        if len(self._overtaken) >= _MAX_OVERTAKEN:
            return None
        self._second = self._new_runner(in_child=False)
        self._second.submit(Open(self._opened.header, writes_header=False))
        return self._second.submit(request)

    def _end_second(self) -> None:
        if self._second is not None:
            self._second.end()
            self._overtaken.append(self._second)
            self._second = None

    def free_memory(self) -> None:
        """End the child process, if there is one. The next request must be `Open`."""
        if self._in_child and not only_child_reaches(self._where):  # it might not get another thread
            self._end_runner()

    def close(self) -> None:
        """End the thread and the child process, without waiting."""
        self._end_runner()
        if (spare := self._runner_for_exit) is not None:
            spare.end()

    def _is_exiting(self) -> bool:
        return self._runner_for_exit is not None and only_child_reaches(self._where)

    def _end_runner(self) -> None:
        runner, self._runner = self._runner, None
        if runner is not None:
            runner.end()


def _serve() -> None:
    """Raises `EOFError` when the node has gone."""
    parent = Parent()
    start = msgspec.msgpack.decode(parent.receive(), type=_Start)
    session = Session(os.fsdecode(start.where), start.passphrase, parent.report_progress)
    decoder = msgspec.msgpack.Decoder(AnyRequest)
    while True:
        data = parent.receive()
        try:
            request = decoder.decode(data)
            if start.at_exit is not None and isinstance(request, Open):
                start.at_exit.apply(session.where, request.header.source.cluster_id, parent.report_progress)
            reply = msgspec.json.encode([None, session.call(request)])
        except Exception as error:
            reply = failure_reply(error)
        parent.send(reply)


def main() -> None:
    """Answer the node's requests, and then end this process."""
    try:
        _serve()
    finally:
        os._exit(0)  # a library's threads and exit handlers must not keep the process alive


if __name__ == "__main__":
    main()
