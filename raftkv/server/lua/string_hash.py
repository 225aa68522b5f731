"""Makes Lua hash every byte of a string, as Redis's Lua does.

Lua 5.1 interns all strings, and hashes at most 32 samples of each. Records that differ only between the samples
collide, so reading them takes quadratic time. Lua has no setting for this, and lupa ships it compiled. So the child
changes the operand of one instruction in its own copy of the code: `step = (length >> 5) + 1` gets a shift of 63.

If one inlined copy of that code were missed, equal strings would compare as different. So only the builds in `_COPIES`,
whose disassembly was checked, are changed, and setup.cfg allows only their versions. Any other build keeps the sampled hash,
so a script over many similar records may reach its time limit there.
child.py imports this file as a top-level module, so it must not import raftkv.
"""

import hashlib
import mmap
import os
import re

_STEP = re.compile(
    rb"\x48\xc1\xe9(\x05).{0,5}\x48\x83\xc1\x01"  # shr rcx, 5; add rcx, 1
    rb".{0,96}?\xc1\xee\x02\xc1\xe0\x05",  # in the loop: shr esi, 2; shl eax, 5
    re.DOTALL,
)
_COPIES = {
    "b449c0a0e13b2eef98b244737064eff041dd91f63b43b9e6506cdcfdca742230": 3,  # lupa 2.9, Python 3.14, Linux on x86-64
}
"""By the SHA-256 of the library: how often it has the code of `luaS_newlstr`, which the compiler inlines."""


def copies_in(library: str) -> int | None:
    """Return how many copies of the hash function `library` has, or None for an unknown build."""
    with open(library, "rb") as file:
        return _COPIES.get(hashlib.file_digest(file, "sha256").hexdigest())


def hash_whole_strings(library: str) -> bool:
    """Change the loaded Lua `library`, which must not have a state yet. Return whether that was possible."""
    try:
        if (copies := copies_in(library)) is None:
            return False
        import ctypes

        with open("/proc/self/maps", "rb") as maps:
            rows = [line.rstrip(b"\n").split(maxsplit=5) for line in maps]
        [span] = [row[0] for row in rows if row[1] == b"r-xp" and row[5:] == [os.fsencode(os.path.realpath(library))]]
    except ImportError, OSError, ValueError:
        return False
    start, end = (int(address, 16) for address in span.split(b"-"))
    operands = [start + found.start(1) for found in _STEP.finditer(ctypes.string_at(start, end - start))]
    if len(operands) != copies:
        return False
    protect, code = ctypes.CDLL(None).mprotect, (ctypes.c_void_p(start), ctypes.c_size_t(end - start))
    # The pages stay executable, because a system may forbid making them so again.
    if protect(*code, mmap.PROT_READ | mmap.PROT_WRITE | mmap.PROT_EXEC) != 0:
        return False
    for operand in operands:
        ctypes.memset(operand, 63, 1)
    protect(*code, mmap.PROT_READ | mmap.PROT_EXEC)
    return True
