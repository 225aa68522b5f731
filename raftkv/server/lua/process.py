"""`LuaProcess`: runs scripts in a child process, and kills it when one exceeds a limit.

The child starts at the first script, and again after it has died. It is a new program (child.py), not a fork, because a
node has threads. Every method but `kill` and `close` blocks, and belongs to one worker thread at a time.

The node sends RESP. The child sends frames of these kinds:

    2, 3   a call, whose reply it wants in that RESP version     a   may the user make this call?
    h      a text whose SHA1 it wants                            l   a level and a text for the log
    u      a line number and a call whose reply it does not want w   it has done some work in a library
    r      the result of the job                                 m   it has run out of memory
    c      it wants the code of the library that is called

Its first frame says why it is not fully confined, or is empty. A script may have taken the child over, so a frame that
is malformed only aborts the script.
"""

import importlib.util
import os
import struct
import subprocess
import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from time import monotonic
from typing import Annotated, Any, Final, NoReturn

import msgspec

from raftkv.codec.resp import encode_reply
from raftkv.kv.commands.functions import CallFunction
from raftkv.kv.replies import CommandError, Failure, Reply, SetReply, Simple
from raftkv.kv.scripts.interpreter import (
    MAX_ALLOWANCE_MS,
    MAX_RECORD_BYTES,
    PAUSE_MS,
    SCRIPT_ALLOWANCE_MS,
    SERVICE_FACTOR,
    TOO_LARGE,
    Calls,
    ScriptAborted,
)
from raftkv.kv.stored_scripts.libraries import MAX_FUNCTIONS, Function
from raftkv.kv.stored_scripts.script_cache import sha1_of
from raftkv.server.lua.pipes import Pipes
from raftkv.support.events import event_logger
from raftkv.support.interpreter import child_command

_HEADER: Final = struct.Struct(">cI")
_HEADER_BYTES: Final = _HEADER.size
_RECEIVE_BYTES: Final = 64 << 10
_POLL_MS: Final = 50
"""How often a waiting thread checks the time limit and `kill`."""
_START_SECONDS: Final = 20.0
_MAX_COMPILED: Final = 1_000
_COMPILED_SHARE: Final = 64
"""The child forgets its compiled scripts once their sources exceed this fraction of its memory."""
_MAX_LOG_LINES: Final = 100
"""The calls of `redis.log` that are logged for one script."""
_ROUND_TRIP_SECONDS: Final = 200e-6
_LIBRARY_SECONDS: Final = 0.02
"""What the child may spend on a call, and on the work of one `w` frame, outside the time limit."""
_PARSE_LINE_SECONDS: Final = 2e-6
_PARSE_BYTE_SECONDS: Final = 10e-9
_PARSE_SLACK_SECONDS: Final = 1.0
"""The same for parsing long messages: for each line, for each byte, and once for each command."""

_STATUS, _ERROR, _LIST, _MAP, _SET, _DOUBLE = range(1, 7)
_decode_call: Final = msgspec.msgpack.Decoder(Annotated[list[bytes], msgspec.Meta(min_length=1)]).decode
_MAX_DEPTH: Final = 33
"""The deepest result that main.lua produces."""
_MALFORMED: Final = "the Lua process sent a malformed message"
_LOADER_VARIABLES: Final = ("LD_LIBRARY_PATH", "DYLD_LIBRARY_PATH", "_PYI_")
"""The prefixes of the only variables that the child inherits. Some builds of Python, and PyInstaller, need them."""


class _Library(msgspec.Struct, frozen=True):
    """The library of a running function."""

    sha: bytes
    code: Callable[[], bytes]


class LuaProcess:
    """The `Interpreter` of a real node.

    Args:
        node: the node's name, for the log.
        timeout_ms: how long a script may run. The scripts of a transaction share this, plus an allowance for each.
        memory_bytes: how much memory Lua may allocate.
        redis_version: what scripts see as `redis.REDIS_VERSION`.
    """

    def __init__(self, node: str, timeout_ms: int, memory_bytes: int, redis_version: str = "7.0.15") -> None:
        self._redis_version = redis_version
        self._events = event_logger().bind(node=node)
        self._timeout_ms = timeout_ms
        self._memory_bytes = memory_bytes
        self._child: subprocess.Popen[bytes] | None = None
        self._pipes: Pipes
        self._received = b""
        self._position = 0
        """Where the next frame begins in `_received`."""
        self._compiled: set[bytes] = set()
        """The scripts that the child has."""
        self._compiled_bytes = 0
        self._instances: set[bytes] = set()
        """The libraries whose instance the child may go on using, if it has one."""
        self._deadline = 0.0
        self._checked = 0.0
        """When the deadline was last checked, plus the time that has been excluded since."""
        self._allowances_ms = 0
        self._service_seconds = 0.0
        """How much more time the current command may spend outside its limit."""
        self._parse_seconds = 0.0
        """How much of that the child may still spend on parsing what was sent."""
        self.excluded_ms = 0.0
        self._running: bytes | None = None
        """The SHA1 of the script, or the name of the library or function, that is being compiled or run."""
        self._killed: str | None = None
        self._closed = False

    def monotonic_ms(self) -> int:
        return int(monotonic() * 1000)

    def begin_command(self) -> None:
        self._checked = monotonic()
        self._deadline = self._checked + self._timeout_ms / 1000
        self._allowances_ms = 0
        self._service_seconds = min(SERVICE_FACTOR * self._timeout_ms, MAX_ALLOWANCE_MS) / 1000
        self._parse_seconds = _PARSE_SLACK_SECONDS

    def _begin_script(self, name: bytes) -> None:
        """Add a script's allowance to the time limit, and start the child if needed."""
        if self._allowances_ms < MAX_ALLOWANCE_MS:
            self._allowances_ms += SCRIPT_ALLOWANCE_MS
            self._deadline = min(self._deadline + SCRIPT_ALLOWANCE_MS / 1000, monotonic() + self._timeout_ms / 1000)
        self._killed = None
        self._running = name
        if self._child is None or self._pipes.poll_readable(0):  # an idle child sends nothing, so it has ended
            self._start()

    def compile(self, sha: bytes, source: Callable[[], bytes]) -> Failure | None:
        try:
            self._begin_script(sha)
            return None if sha in self._compiled else self._compile(sha, source)
        finally:
            self._running = None

    def _compile(self, sha: bytes, source: Callable[[], bytes]) -> Failure | None:
        if len(self._compiled) >= _MAX_COMPILED or self._compiled_bytes > self._memory_bytes // _COMPILED_SHARE:
            self._send(encode_reply([b"forget"], 2))
            self._compiled, self._compiled_bytes = set(), 0
        text = source()
        self._send(encode_reply([b"compile", sha, text], 2))
        result = self._result(self._receive()[1])
        if isinstance(result, Failure):
            return result
        self._compiled.add(sha)
        self._compiled_bytes += len(text)
        return None

    def run(self, sha: bytes, keys: Sequence[bytes], arguments: Sequence[bytes], seed: int, calls: Calls) -> Reply:
        self._running = sha
        return self._do([b"run", sha, [*keys], [*arguments], seed & 0xFFFFFFFF], sha, calls)

    def inspect_library(self, name: bytes, code: bytes) -> list[Function]:
        self._begin_script(name)
        result = self._do([b"inspect", code], name, None)
        if isinstance(result, Failure):
            raise CommandError(result)
        try:
            return msgspec.convert(result, list[Function])
        except msgspec.ValidationError:
            self._abort(_MALFORMED)

    def call_function(self, call: CallFunction, code: Callable[[], bytes], calls: Calls) -> Reply:
        self._begin_script(call.name)
        if call.sha not in self._instances:
            if len(self._instances) > MAX_FUNCTIONS:  # so some are of libraries that have been replaced
                self.reset_libraries()
            self._send(encode_reply([b"reset", call.sha], 2))
            self._instances.add(call.sha)
        job: Reply = [b"call", call.sha, [*call.keys], [*call.arguments], call.seed & 0xFFFFFFFF, call.name]
        return self._do(job, call.name, calls, _Library(call.sha, code))

    def reset_library(self, sha: bytes) -> None:
        self._instances.discard(sha)

    def reset_libraries(self) -> None:
        self._instances.clear()

    def kill(self, reason: str) -> bool:
        if self._running is None:
            return False
        self._killed = reason
        return True

    def process_id(self) -> int | None:
        """Return the id of the child, if there is one. Thread-safe."""
        return None if (child := self._child) is None else child.pid

    def close(self) -> None:
        """End the child for good, which aborts a running script. Thread-safe."""
        self._closed = True
        if (child := self._child) is not None:
            child.kill()

    def release(self) -> None:
        """Wait for the child and close its pipes. No script may be running."""
        self._stop()

    def _do(self, job: Reply, name: bytes, calls: Calls | None, library: _Library | None = None) -> Reply:
        """Have the child run a job, and return its result. `name` is for errors and for the log."""
        try:
            self._send(encode_reply(job, 2))
            return self._serve(name, calls, library)
        except BaseException:
            self._stop()  # it is in the middle of the script
            raise
        finally:
            self._running = None

    def _serve(self, name: bytes, calls: Calls | None, library: _Library | None) -> Reply:
        """Answer the running script's requests until it has a result."""
        logged = 0
        while True:
            kind, payload = self._receive()
            if (kind == b"2" or kind == b"3") and calls is not None:
                self._send(self._call(calls, payload, 2 if kind == b"2" else 3))
            elif kind == b"u" and calls is not None:
                reply = self._call(calls, payload[4:], None)
                if reply and (line := int.from_bytes(payload[:4])):  # line 0 is redis.pcall
                    self._discard_rest(library)
                    chunk = b"user_script" if library is None else b"user_function"
                    return _reply_of([_ERROR, b"%b script: %b, on @%b:%d." % (reply[1:-2], name, chunk, line)])
            elif kind == b"r":
                return self._result(payload)
            elif kind == b"w":
                self._exclude(_LIBRARY_SECONDS, monotonic())
            elif kind == b"a" and calls is not None:
                self._send(encode_reply(calls.check(self._request(payload)), 2))
            elif kind == b"h":
                self._send(encode_reply(sha1_of(payload), 2))
                self._exclude(_ROUND_TRIP_SECONDS, monotonic())
            elif kind == b"c" and library is not None:
                self._send(encode_reply(library.code(), 2))
            elif kind != b"l" or not payload:
                self._abort(_MALFORMED)
            elif (logged := logged + 1) <= _MAX_LOG_LINES:
                self._log(name.decode(), payload[0], payload[1:].decode("utf-8", "replace"))

    def _log(self, script: str, level: int, text: str) -> None:
        if level == 3:
            self._events.warning("script_log", script=script, text=text)
        elif level == 2:
            self._events.info("script_log", script=script, text=text)
        else:
            self._events.debug("script_log", script=script, text=text)

    def _call(self, calls: Calls, payload: bytes, protocol: int | None) -> bytes:
        """Execute a call outside the time limit, and return its encoded reply. Without `protocol`, only an error."""
        began = monotonic()
        reply = calls.call(self._request(payload))
        encoded = encode_reply(reply, protocol or 2) if protocol or type(reply) is Failure else b""
        now = monotonic()
        self._exclude(now - began + _ROUND_TRIP_SECONDS, now)
        return encoded

    def _exclude(self, seconds: float, now: float) -> None:
        """Move the deadline by `seconds`. A script cannot save up more than its time limit."""
        spent = now + self._timeout_ms / 1000 - self._deadline
        if seconds > spent:  # this runs for each call, and `min` takes several times as long
            seconds = spent if spent > 0 else 0.0  # a child that is starting has a later deadline
        if seconds > self._service_seconds:
            seconds = self._service_seconds
        self._service_seconds -= seconds
        self._deadline += seconds
        self._checked += seconds
        self.excluded_ms += seconds * 1000

    def _discard_rest(self, library: _Library | None) -> None:
        """End a script that has run on past a failed call, without executing anything more for it."""
        if library is not None:  # the code after the call may have changed its variables
            self.reset_library(library.sha)
        interrupted = False
        while (kind := self._receive()[0]) != b"r":
            if kind in b"23ah":
                if interrupted:  # it has ignored the error, as `redis.pcall` does
                    self._stop()
                    return
                interrupted = True
                self._send(b"-ERR an earlier call failed\r\n")

    def _request(self, payload: bytes) -> list[bytes]:
        try:
            request: list[bytes] = _decode_call(payload)
        except msgspec.DecodeError:
            self._abort(_MALFORMED)
        return request

    def _result(self, payload: bytes) -> Reply:
        try:
            return _reply_of(msgspec.msgpack.decode(payload))
        except msgspec.DecodeError, ValueError, TypeError, RecursionError:
            self._abort(_MALFORMED)

    # The child.

    def _start(self) -> None:
        """Start the child and wait until it is ready. That time does not count against the script."""
        self._stop()
        if sys.platform == "win32":
            self._abort("a leader on Windows cannot run scripts")
        lupa = importlib.util.find_spec("lupa")
        if self._closed or lupa is None or lupa.origin is None:
            self._abort("the node is stopping" if self._closed else "the package lupa is not installed on the leader")
        arguments = (Path(lupa.origin).parent.parent, self._memory_bytes, self._redis_version, os.getpid())
        inherited = {name: value for name, value in os.environ.items() if name.startswith(_LOADER_VARIABLES)}
        try:
            command = child_command("raftkv.server.lua.child", "-I", "-S", str(Path(__file__).with_name("child.py")))
            command += map(str, arguments)
            self._pipes = Pipes()
        except OSError as error:
            self._abort(f"the leader cannot start the Lua process ({error})")
        try:
            # A session of its own keeps the terminal's Ctrl-C away. The locale would affect patterns and order.
            self._child = subprocess.Popen(
                command,
                stdin=self._pipes.child_input,
                stdout=self._pipes.child_output,
                stderr=subprocess.DEVNULL,
                env=inherited | {"LC_ALL": "C"},
                start_new_session=True,
            )
        except OSError as error:
            self._pipes.close()
            self._abort(f"the leader cannot start the Lua process ({error})")
        self._pipes.child_output.close()
        left, self._deadline = self._deadline - monotonic(), monotonic() + _START_SECONDS
        if problem := self._receive()[1]:
            self._events.warning("script_process_unconfined", reason=problem.decode())
        self._deadline = monotonic() + left

    def _stop(self) -> None:
        child, self._child = self._child, None
        if child is not None:
            child.kill()
            child.wait()
            self._pipes.close()
        self._received, self._position, self._compiled, self._compiled_bytes = b"", 0, set(), 0

    def _abort(self, reason: str) -> NoReturn:
        self._stop()
        self._events.warning("script_aborted", script=(self._running or b"").decode(), reason=reason)
        self._running = None
        raise ScriptAborted(f"{reason}; the script had no effect")

    def _died(self) -> NoReturn:
        self._abort("the node is stopping" if self._closed else "the Lua process crashed")

    def _check_time(self) -> None:
        if self._killed is not None:
            self._abort(self._killed)
        now = monotonic()
        if now - self._checked > PAUSE_MS / 1000:
            self._exclude(now - self._checked, now)
        self._checked = now
        if now > self._deadline:
            self._abort(f"the script ran for more than {self._timeout_ms / 1000:g} s (script_timeout_ms)")

    # The connection.

    def _send(self, data: bytes) -> None:
        """Send `data`. The time limit excludes the wait for the child to parse it, up to what its size justifies.

        Strings whose hashes collide take far longer than that (`string_hash`), and all other writes wait meanwhile.
        """
        rest: bytes | memoryview = data
        while (sent := self._pipes.write(rest) or 0) < len(rest):
            if rest is data:
                self._parse_seconds += data.count(b"\n") * _PARSE_LINE_SECONDS + len(data) * _PARSE_BYTE_SECONDS
            rest = memoryview(rest)[sent:]
            self._check_time()
            began = monotonic()
            if not self._pipes.wait_for_room(_POLL_MS):
                self._receive()  # the child may have said why it ended
                self._died()
            now = monotonic()
            seconds = min(now - began, self._parse_seconds)
            self._parse_seconds -= seconds
            self._exclude(seconds, now)

    def _receive(self) -> tuple[bytes, bytes]:
        """Return the kind and the payload of the child's next frame."""
        data, start = self._received, self._position + _HEADER_BYTES
        while len(data) < start:
            data, start = data[start - _HEADER_BYTES :] + self._read(), _HEADER_BYTES
        kind, size = _HEADER.unpack_from(data, start - _HEADER_BYTES)
        if kind == b"m":
            self._abort(f"the script used more than {self._memory_bytes} bytes of memory (script_memory_bytes)")
        if size > MAX_RECORD_BYTES:
            self._abort(TOO_LARGE)
        end = start + size
        if end <= len(data):
            self._received, self._position = data, end
            return kind, data[start:end]
        whole = bytearray(data[start:])
        while len(whole) < size:
            whole += self._read()
        self._received, self._position = bytes(whole[size:]), 0
        return kind, bytes(memoryview(whole)[:size])

    def _read(self) -> bytes:
        while True:
            self._check_time()
            if self._pipes.poll_readable(_POLL_MS):
                return self._pipes.read(_RECEIVE_BYTES) or self._died()


def _line(data: bytes) -> str:
    return data.decode("utf-8", "replace").replace("\r", " ").replace("\n", " ")


def _reply_of(value: Any, depth: int = 1) -> Reply:
    """Convert a result as main.lua encodes it: a plain value, or a list whose first item says what it is.

    Raises:
        ValueError: main.lua would not have produced it.
    """
    if value is None or type(value) in (bytes, bool) or (type(value) is int and value < 1 << 63):
        plain: Reply = value
        return plain
    if type(value) is not list or not value or depth > _MAX_DEPTH:
        raise ValueError("not a result")
    tag, has_text = value[0], len(value) == 2 and type(value[1]) is bytes
    if tag == _STATUS and has_text:
        return Simple(_line(value[1]))
    if tag == _ERROR and has_text:
        code, _, message = _line(value[1]).partition(" ")
        return Failure(code, message)
    if tag == _DOUBLE and has_text:
        return float(value[1])
    if tag not in (_LIST, _MAP, _SET):
        raise ValueError("not a kind of result")
    items = [
        item if type(item) is bytes or (type(item) is int and item < 1 << 63) else _reply_of(item, depth + 1)
        for item in value[1:]
    ]
    if tag != _MAP:
        return items if tag == _LIST else SetReply(items)
    if any(isinstance(key, list | dict | SetReply) for key in items[::2]):
        return Failure("ERR", "the keys of a map that a script returns cannot be tables")
    return dict(zip(items[::2], items[1::2], strict=True))
