"""Notices that a notebook cell or a Streamlit script has run again, and has replaced the `Node` in its variable.

The program will never close the earlier `Node`, although an output history or a cached function still refers to it.
It also finds the module whose import starts a node, which a process pool's worker may import again.
"""

import inspect
import threading
from collections.abc import Mapping
from types import FrameType


class Origin:
    """Where the program created `node`. Only that `Node` refers to this, so both live equally long."""

    def __init__(self, node: object) -> None:
        self._node = node
        self.notebook: Mapping[str, object] | None = None
        """The notebook in which a variable held the node when another was created."""
        self._thread = threading.current_thread()
        # A reference to an ordinary program's globals could keep its unclosed files from being flushed at exit.
        frame = None if self._thread is threading.main_thread() else _module_frame()
        self._globals = frame.f_globals if frame is not None and frame.f_globals.get("__name__") == "__main__" else {}
        """Those of the main script. Streamlit gives each run a thread and new globals."""

    def was_rerun(self, later: Origin) -> bool:
        """Return whether a notebook, or the script that created `later`, has assigned the node's variable again."""
        if self._script_was_rerun(later):
            return True
        return self.notebook is not None and not any(value is self._node for value in variables_in(self.notebook))

    def _script_was_rerun(self, later: Origin) -> bool:
        if self._thread.is_alive() and self._thread is not later._thread:
            return False
        before, now = dict(self._globals), dict(later._globals)
        if before.get("__file__") != now.get("__file__") or any(value is self._node for value in now.values()):
            return False
        return any(value is self._node and now.get(name) is later._node for name, value in before.items())


def _module_frame() -> FrameType | None:
    frame = inspect.currentframe()
    while frame is not None and frame.f_code.co_name != "<module>":
        # A forked child has its parent's frames below this one.
        is_start = (frame.f_globals.get("__name__"), frame.f_code.co_name) == ("multiprocessing.process", "_bootstrap")
        frame = None if is_start else frame.f_back
    return frame


def notebook_namespace() -> Mapping[str, object]:
    """Return the globals of the notebook cell or interactive statement that this thread runs. A script has none."""
    frame = _module_frame()
    if frame is None or frame.f_code.co_filename == frame.f_globals.get("__file__"):
        return {}
    return frame.f_globals


def variables_in(namespace: Mapping[str, object]) -> list[object]:
    """Return the values of a notebook's variables, without the output history in ``_``, ``__`` and ``_1``."""
    return [value for name, value in dict(namespace).items() if name.strip("_0123456789")]


def importing_module() -> str | None:
    """Return the name of the innermost module whose import is running the caller, unless that is the main module."""
    frame = _module_frame()
    name: str | None = None if frame is None else frame.f_globals.get("__name__")
    return None if name in ("__main__", "__mp_main__") else name
