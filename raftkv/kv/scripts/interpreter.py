"""The interface between a dry run and the Lua interpreter. `raftkv.server.lua` implements it, and so does the simulator."""

from collections.abc import Callable, Sequence
from typing import Final, Protocol

from raftkv.kv.commands.functions import CallFunction
from raftkv.kv.replies import Failure, Reply
from raftkv.kv.stored_scripts.libraries import Function

MAX_RECORD_BYTES: Final = 33 << 20
"""The most bytes in the arguments of the calls and the messages of one command's scripts, and likewise in their results.
Their encoding must also fit the log entry (`kv.scripts.dry_run`)."""

SCRIPT_ALLOWANCE_MS: Final = 2
MAX_ALLOWANCE_MS: Final = 30_000
"""Each script of a transaction extends their common time limit by `SCRIPT_ALLOWANCE_MS`, up to this total. So the
limit stops scripts that run long, and not thousands that are short."""

SERVICE_FACTOR: Final = 9
"""The time limit excludes what is much slower here than in Redis: calls, and the libraries that Redis has in C. At most
this multiple of the limit is excluded, and at most `MAX_ALLOWANCE_MS`."""

PAUSE_MS: Final = 1_000
"""A node checks on a running script many times a second. A longer gap than this is a pause of the node itself."""

TOO_LARGE: Final = f"the calls and the result of the script have more than {MAX_RECORD_BYTES} bytes"


def allowance_ms(scripts: int) -> int:
    """Return how much longer than one script that many may run together."""
    return min(scripts * SCRIPT_ALLOWANCE_MS, MAX_ALLOWANCE_MS)


class ScriptAborted(Exception):
    """A script was stopped before its end, and must have no effect. The argument is the text of the client's error."""


class Calls(Protocol):
    """What a running script can ask of the node. A request is a non-empty list of arguments."""

    def call(self, request: list[bytes]) -> Reply:
        """Execute a command for `redis.call` or `redis.pcall`. Raises `ScriptAborted` at a limit."""

    def check(self, request: list[bytes]) -> Reply:
        """Answer `redis.acl_check_cmd`: 1 if the script's user may make the request, 0 if not, or an error."""


class Interpreter(Protocol):
    """Runs Lua. One worker thread uses it at a time; only `kill` is called from the event loop."""

    excluded_ms: float
    """The total time so far that no limit has counted; see `SERVICE_FACTOR`. The event loop may read this."""

    def monotonic_ms(self) -> int:
        """Return the time, by which a dry run decides that it has taken enough commands."""

    def begin_command(self) -> None:
        """Start the time limit, which the scripts of one command or transaction share, with their allowances."""

    def compile(self, sha: bytes, source: Callable[[], bytes]) -> Failure | None:
        """Prepare a script for `run`, and return its syntax error if it has one. `source` is called only if needed.

        Raises:
            ScriptAborted: a limit was exceeded, or the interpreter failed.
        """

    def run(self, sha: bytes, keys: Sequence[bytes], arguments: Sequence[bytes], seed: int, calls: Calls) -> Reply:
        """Run the script that was compiled last, and return its result or its error. `seed` is for `math.random`.

        Raises:
            ScriptAborted: as for `compile`, or from `calls`, or after `kill`.
        """

    def inspect_library(self, name: bytes, code: bytes) -> list[Function]:
        """Run the code of a library, and return the functions that it registers. Nothing of it is kept.

        Raises:
            CommandError: the code is invalid, fails or takes too long.
            ScriptAborted: as for `compile`.
        """

    def call_function(self, call: CallFunction, code: Callable[[], bytes], calls: Calls) -> Reply:
        """Like `run`, for a function of the library `call.sha`.

        The interpreter caches an *instance* of each library, with its local variables. Without one, it runs `code()`.
        """

    def reset_library(self, sha: bytes) -> None:
        """Have the next call of this library use a new instance."""

    def reset_libraries(self) -> None:
        """Do that for all libraries. This does not block, so the event loop may call it between dry runs."""

    def kill(self, reason: str) -> bool:
        """Abort the running script with `reason`. Return whether one is running."""
