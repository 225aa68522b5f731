"""matplotlib, for all that draw: into files, the same bytes each time."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from raftkv_bench.polling import BenchmarkFailed


def pyplot() -> Any:
    """matplotlib's.

    Raises:
        BenchmarkFailed: it is not installed.
    """
    try:
        import matplotlib
    except ImportError as error:
        raise BenchmarkFailed("plots need matplotlib: pip install matplotlib") from error
    matplotlib.use("Agg")
    from matplotlib import pyplot as found

    return found


def save(figure: Any, path: Path) -> None:
    """Write a picture, and forget it."""
    figure.savefig(path, dpi=120, metadata={"Date": None} if path.suffix == ".svg" else None)
    pyplot().close(figure)
