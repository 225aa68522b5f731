"""Detects that a ``with`` block is ending with an exception.

Text wrappers, compressors and `fsspec.open` call a file's ``close`` from their own ``__exit__``, and do not pass the
exception on. That an exception is being handled is not enough to tell: a file that is closed in an ``except`` clause
must be committed. So this looks for a caller that is running an ``__exit__`` method on behalf of an exception.
"""

from __future__ import annotations

import inspect
import sys
from opcode import opmap
from typing import Final

_CALLS_EXIT_WITH_EXCEPTION: Final = opmap["WITH_EXCEPT_START"]


def is_unwinding(earlier: BaseException | None) -> bool:
    """Return whether a ``with`` block of this thread is ending with an exception other than `earlier`."""
    error = sys.exception()
    if error is None or error is earlier:
        return False
    frame = inspect.currentframe()
    while frame is not None:
        code = frame.f_code
        if code.co_code[frame.f_lasti] == _CALLS_EXIT_WITH_EXCEPTION or code.co_name == "__aexit__":
            return True
        frame = frame.f_back
    return False
