"""The dry run of FUNCTION LOAD and RESTORE: runs each library's code, to learn which functions it registers.

The record of a load has one call, which stores the libraries and what they registered.
"""

from collections.abc import Callable

from raftkv.kv.command import Write
from raftkv.kv.commands.functions import LoadLibraries, NewLibrary, StoreLibraries
from raftkv.kv.commands.scripting import without_shebang
from raftkv.kv.replies import CommandError, Failure, Reply, fail
from raftkv.kv.scripts.interpreter import Interpreter
from raftkv.kv.stored_scripts.libraries import check_limits, sha_of, size_of
from raftkv.kv.stored_scripts.library_format import decode_libraries, library_name


def load(request: LoadLibraries, interpreter: Interpreter, apply: Callable[[Write], Reply]) -> Reply:
    """Return the reply to `request`. `apply` executes a call and records it.

    Raises:
        ScriptAborted: a library's code exceeded a limit.
    """
    given = request.source or b""
    try:
        loaded = _inspect(decode_libraries(given) if request.is_dump else [given], interpreter)
    except CommandError as error:
        return error.failure
    reply = apply(StoreLibraries(loaded, request.policy))
    if isinstance(reply, Failure):
        return reply
    for library in loaded:  # as in Redis, loading the same source again resets its variables
        interpreter.reset_library(sha_of(library.source))
    return reply if request.is_dump else loaded[0].name


def _inspect(sources: list[bytes], interpreter: Interpreter) -> list[NewLibrary]:
    loaded = []
    count = size = 0
    for source in sources:
        name = library_name(source)
        functions = interpreter.inspect_library(name, without_shebang(source))
        if not functions:
            fail("No functions registered")
        count += len(functions)
        size += size_of(source, functions)
        check_limits(count, size)  # already here, because a short source can register any amount
        loaded.append(NewLibrary(name, source, functions))
    return loaded
