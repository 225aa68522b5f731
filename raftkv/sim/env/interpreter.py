"""A deterministic stand-in for the Lua process. It knows the few scripts that the simulated clients send."""

from collections.abc import Callable, Sequence
from typing import Final

from raftkv.kv.commands.functions import CallFunction
from raftkv.kv.replies import Failure, Reply
from raftkv.kv.scripts.interpreter import Calls, ScriptAborted
from raftkv.kv.stored_scripts.libraries import Function
from raftkv.kv.stored_scripts.script_cache import sha1_of

ADD: Final = (
    b"local sum = (redis.call('GET', KEYS[1]) or 0) + ARGV[1] redis.call('SET', KEYS[1], sum, 'KEEPTTL') return sum"
)
"""Does what INCRBY does, but writes a value that it has computed from a read. So a stale record would corrupt the key.
"""
ENDLESS: Final = b"redis.call('SET', KEYS[1], 'aborted') while true do end"
"""Writes, and then exceeds the time limit."""
TAKE: Final = b"return redis.call('LPOP', KEYS[1])"

ADD_SHA: Final = sha1_of(ADD)
TAKE_SHA: Final = sha1_of(TAKE)

LIBRARY: Final = b"""#!lua name=simulated
local version, last = "%b", false
redis.register_function('remember', function(keys, args)
    local previous = last
    last = args[1]
    redis.call('SET', keys[1], args[1])
    return {version, previous}
end)"""
"""Its function sets a key, and returns the library's version and the value of the previous call."""


def version_of(code: bytes) -> bytes:
    """Return what was inserted into `LIBRARY`."""
    return code.split(b'"')[1]


class ScriptedInterpreter:
    """An `Interpreter` that imitates `ADD`, `ENDLESS`, `TAKE` and `LIBRARY`. Each takes `script_ms` on a clock of its own."""

    def __init__(self, script_ms: int = 40) -> None:
        self._script_ms = script_ms
        self._now_ms = 0
        self.excluded_ms = 0.0
        self._instances: dict[bytes, tuple[bytes, bytes]] = {}
        """The variables `version` and `last` of each library."""
        self.keeps_instances = True

    def monotonic_ms(self) -> int:
        return self._now_ms

    def begin_command(self) -> None:
        """Do nothing: only `ENDLESS` exceeds the time limit."""

    def compile(self, sha: bytes, source: Callable[[], bytes]) -> Failure | None:
        return None if source() in (ADD, ENDLESS, TAKE) else Failure("ERR", "Error compiling script")

    def run(self, sha: bytes, keys: Sequence[bytes], arguments: Sequence[bytes], seed: int, calls: Calls) -> Reply:
        self._now_ms += self._script_ms
        if sha == TAKE_SHA:
            return calls.call([b"LPOP", keys[0]])
        if sha != ADD_SHA:
            calls.call([b"SET", keys[0], b"aborted"])
            raise ScriptAborted("the script ran for too long; the script had no effect")
        before = calls.call([b"GET", keys[0]])
        total = (int(before) if isinstance(before, bytes) else 0) + int(arguments[0])
        calls.call([b"SET", keys[0], b"%d" % total, b"KEEPTTL"])
        return total

    def inspect_library(self, name: bytes, code: bytes) -> list[Function]:
        return [Function(b"remember")]

    def call_function(self, call: CallFunction, code: Callable[[], bytes], calls: Calls) -> Reply:
        self._now_ms += self._script_ms
        version, previous = self._instances.pop(call.sha, None) or (version_of(code()), None)
        calls.call([b"SET", call.keys[0], call.arguments[0]])
        if self.keeps_instances:
            self._instances[call.sha] = version, call.arguments[0]
        return [version, previous]

    def reset_library(self, sha: bytes) -> None:
        self._instances.pop(sha, None)

    def reset_libraries(self) -> None:
        self._instances.clear()

    def kill(self, reason: str) -> bool:
        return False  # a simulated dry run ends within one event
