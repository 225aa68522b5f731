"""Takes away everything that the Lua process does not need, in case a script breaks out of the interpreter.

Afterwards the process can use its memory and its standard streams. On Linux, a seccomp filter refuses every other
system call, even to root. Elsewhere only resource limits apply, which leave calls such as `unlink` and `kill`.

child.py imports this file as a top-level module, so it must not import raftkv.
"""

import errno
import os
import resource
import struct
import sys
from contextlib import suppress

_MACHINES = ("x86_64", "aarch64")
"""The other tables have one column for each of these."""
_AUDIT_ARCH = (0xC000003E, 0xC00000B7)
_SECCOMP = (317, 277)
_ALLOWED = {
    "read": (0, 63),
    "write": (1, 64),
    "readv": (19, 65),
    "writev": (20, 66),
    "brk": (12, 214),
    "mmap": (9, 222),
    "mremap": (25, 216),
    "mprotect": (10, 226),
    "munmap": (11, 215),
    "futex": (202, 98),
    "getppid": (110, 173),
    "clock_gettime": (228, 113),
    "clock_nanosleep": (230, 115),
    "restart_syscall": (219, 128),
    "rt_sigprocmask": (14, 135),
    "rt_sigreturn": (15, 139),
    "exit": (60, 93),
    "exit_group": (231, 94),
}

# From <linux/filter.h>, <linux/seccomp.h> and <linux/prctl.h>.
_LOAD, _JUMP_IF_EQUAL, _RETURN = 0x20, 0x15, 0x06
_NUMBER_OFFSET, _ARCH_OFFSET = 0, 4
_ALLOW, _REFUSE = 0x7FFF0000, 0x00050000 | errno.EPERM
_SET_MODE_FILTER, _ALL_THREADS, _SET_NO_NEW_PRIVS = 1, 1, 38

_STARTUP_DESCRIPTORS = 1024
"""`Popen` has closed the node's descriptors. Any that were opened since then have numbers below this."""
_PYTHON_BYTES = 256 << 20
_HEAP_FACTOR = 4
"""The process may have this multiple of Lua's memory, because Lua does not count malloc's overhead."""


def confine(lua_bytes: int) -> str:
    """Confine all threads of this process for good. Return why system calls are not filtered, or an empty string."""
    os.environ.clear()
    os.chdir("/")
    os.closerange(3, _STARTUP_DESCRIPTORS)
    with suppress(ImportError):
        import ctypes  # noqa: F401 - no module can be loaded after the limits are set
    for kind in (resource.RLIMIT_CORE, resource.RLIMIT_FSIZE, resource.RLIMIT_NOFILE, resource.RLIMIT_NPROC):
        resource.setrlimit(kind, (0, 0))
    most_bytes = _PYTHON_BYTES + _HEAP_FACTOR * lua_bytes
    with suppress(ValueError, OSError):  # the limit is lower already
        resource.setrlimit(resource.RLIMIT_DATA, (most_bytes, most_bytes))
    machine = os.uname().machine
    if machine not in _MACHINES or sys.maxsize < 1 << 32 or sys.platform != "linux":
        return "the filter needs 64-bit Linux on x86 or ARM"
    try:
        _install_filter(_MACHINES.index(machine))
    except (ImportError, OSError) as error:
        return f"seccomp is unavailable: {error}"
    return ""


def _program(column: int) -> list[tuple[int, int, int, int]]:
    """Return the BPF instructions: an operation, how many to skip if it is true or false, and an operand."""
    numbers = [row[column] for row in _ALLOWED.values()]
    return [
        (_LOAD, 0, 0, _ARCH_OFFSET),
        (_JUMP_IF_EQUAL, 0, len(numbers) + 1, _AUDIT_ARCH[column]),  # the 32-bit interface has other numbers
        (_LOAD, 0, 0, _NUMBER_OFFSET),
        *((_JUMP_IF_EQUAL, len(numbers) - place, 0, number) for place, number in enumerate(numbers)),
        (_RETURN, 0, 0, _REFUSE),
        (_RETURN, 0, 0, _ALLOW),
    ]


def _install_filter(column: int) -> None:
    import ctypes

    program = _program(column)
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *one) for one in program))
    header = ctypes.create_string_buffer(struct.pack("HP", len(program), ctypes.addressof(code)))
    libc = ctypes.CDLL(None, use_errno=True)
    for function, arguments in (
        (libc.prctl, (_SET_NO_NEW_PRIVS, 1, 0, 0, 0)),
        (libc.syscall, (_SECCOMP[column], _SET_MODE_FILTER, _ALL_THREADS, ctypes.addressof(header))),
    ):
        if function(*map(ctypes.c_ulong, arguments)) != 0:
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
