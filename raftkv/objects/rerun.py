"""Recognises a node that is started again by a notebook cell that runs twice.

The cell's first node still holds the directory and the ports, and the program is about to lose its only name for it.
Two nodes that one run of a script or a function starts in the same place are a mistake, and are not matched here.
"""

from __future__ import annotations

import gc
import inspect
import weakref
from dataclasses import dataclass
from types import FrameType

from raftkv.objects.run import Run, runs
from raftkv.server.settings import NodeSettings


@dataclass(frozen=True)
class Started:
    """A running node: the program's handle, its settings, the code that created it, and its run."""

    handle: weakref.ref[object]
    settings: NodeSettings
    origin: FrameType | None
    run: Run


_started: list[Started] = []


def top_level_frame() -> FrameType | None:
    """Return the innermost frame of the caller that executes a module, a cell or a line at the prompt."""
    frame = inspect.currentframe()
    while frame is not None and frame.f_code.co_name != "<module>":
        frame = frame.f_back
    return frame


def remember(handle: object, settings: NodeSettings, origin: FrameType | None, run: Run) -> None:
    """Record that `handle` has started `run`."""
    _started.append(Started(weakref.ref(handle), settings, origin, run))


def forget(run: Run) -> None:
    """Drop the record of `run`, which has ended."""
    for each in tuple(_started):
        if each.run is run:
            _started.remove(each)


def superseded_by(settings: NodeSettings, origin: FrameType | None, *, shared: bool) -> list[Started]:
    """Return the nodes in the way of a new one that an earlier run of the same code started, or that nobody can close."""
    in_the_way = [
        each
        for each in tuple(_started)
        if each.run in runs
        and (not (shared and each.run.shared) or _is_same_statement(each.origin, origin))
        and (same_directory(each.settings, settings) or each.settings.peer == settings.peer)
    ]
    if in_the_way:
        gc.collect()
    return [each for each in in_the_way if each.handle() is None or _is_rerun(each.origin, origin)]


def same_directory(one: NodeSettings, other: NodeSettings) -> bool:
    """Return whether two nodes have the same data directory."""
    if one.data_dir is None or other.data_dir is None:
        return False
    return one.data_dir.resolve() == other.data_dir.resolve()


def _is_same_statement(first: FrameType | None, second: FrameType | None) -> bool:
    """Return whether a rerun binds the same names. Another cell may attach to a shared node on purpose."""
    if first is None or second is None:
        return False
    return _is_rerun(first, second) and first.f_code.co_names == second.f_code.co_names


def _is_rerun(first: FrameType | None, second: FrameType | None) -> bool:
    return first is not None and second is not None and first is not second and first.f_globals is second.f_globals
