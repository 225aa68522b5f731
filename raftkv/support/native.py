"""The functions of the C library and the interpreter that an embedded node needs, and that Python does not offer.

C exit handlers run newest first. Those that are registered here are C functions, because Python may have ended by then.
"""

import ctypes
import sys
from contextlib import suppress
from typing import Final

_MFD_CLOEXEC: Final = 1
_get_signal: Final = ctypes.PYFUNCTYPE(ctypes.c_size_t, ctypes.c_int)(("PyOS_getsig", ctypes.pythonapi))


def signal_action(number: int) -> int:
    """Return the address of a signal's handler, or 0 for the default. `signal.getsignal` misses handlers set in C."""
    return int(_get_signal(number))


def keep_forever(value: object) -> None:
    """Keep `value` from being freed, even when Python is finalized."""
    ctypes.pythonapi.Py_IncRef(ctypes.py_object(value))


def memory_file(name: bytes) -> int:
    """Return the descriptor of a new file in memory, or -1. Portable builds of Python lack `os.memfd_create`."""
    create = getattr(ctypes.CDLL(None), "memfd_create", None) if sys.platform == "linux" else None
    return -1 if create is None else int(create(name, _MFD_CLOEXEC))


def exit_time() -> ctypes.c_int64:
    """Return a variable that is 0 until the process exits. It is set before the exit handlers registered so far run."""
    variable = ctypes.c_int64()
    keep_forever(variable)
    _call_at_exit("time", ctypes.byref(variable))
    return variable


def exit_with_failure() -> None:
    """Make 1 the exit status of this exiting process. Python has already chosen another, but still has files to flush."""
    _call_at_exit("_exit", ctypes.c_void_p(1))


def skip_exit_handlers() -> None:
    """Let the process exit with its own status, without running the exit handlers registered so far."""
    with suppress(AttributeError):  # the C library has no such function
        c_library = ctypes.CDLL(None)
        c_library.on_exit(c_library._exit, None)


def finalize_uwsgi_first() -> None:
    """Under uWSGI, repeat its exit handler for Python ahead of those registered so far. Only its first call acts."""
    options = getattr(sys.modules.get("uwsgi"), "opt", None)
    # With that option, Python would live on, and run `uwsgi.atexit` each time.
    if options is not None and "skip-atexit-teardown" not in options:
        _call_at_exit("uwsgi_python_atexit", None)


def _call_at_exit(function: str, argument: object) -> None:
    with suppress(AttributeError):  # the process exports no such function
        c_library = ctypes.CDLL(None)
        c_library["__cxa_atexit"](c_library[function], argument, None)
