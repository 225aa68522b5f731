"""Recognises the wrappers that close a file at the end of a failed ``with`` block without passing the exception on.

An explicit ``close`` commits a file, whatever is being handled. `fsspec.open`, pandas and `contextlib.closing` call it
from their own ``__exit__``, where the program has not asked for a commit, and half a file must not replace a whole one.
"""

import inspect
import sys
from typing import Final

_EXITS: Final = frozenset({"OpenFile.__exit__", "IOHandles.__exit__", "closing.__exit__"})
_WRAPPERS: Final = frozenset({"raftkv", "fsspec", "pandas", "contextlib"})


def aborting_error(earlier: BaseException | None) -> BaseException | None:
    """Return the exception, other than `earlier`, for which such a wrapper is closing the file; otherwise None."""
    error = sys.exception()
    frame = None if error is None or error is earlier else inspect.currentframe()
    while frame is not None and frame.f_globals.get("__name__", "").partition(".")[0] in _WRAPPERS:
        if frame.f_code.co_qualname in _EXITS:
            return error
        frame = frame.f_back
    return None
