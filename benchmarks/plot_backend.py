"""Shared matplotlib setup: plots are written to files, and the same data gives the same bytes."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from raftkv_bench.polling import BenchmarkFailed


def pyplot() -> Any:
    """Return `matplotlib.pyplot` with a non-interactive backend.

    Raises:
        BenchmarkFailed: matplotlib is not installed.
    """
    try:
        import matplotlib
    except ImportError as error:
        raise BenchmarkFailed("plots need matplotlib: pip install matplotlib") from error
    matplotlib.use("Agg")
    from matplotlib import pyplot as found

    return found


def save(figure: Any, path: Path) -> None:
    """Write `figure` to `path` and close it."""
    figure.savefig(path, dpi=120, metadata={"Date": None} if path.suffix == ".svg" else None)
    pyplot().close(figure)
