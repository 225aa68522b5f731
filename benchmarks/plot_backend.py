"""Shared matplotlib setup: plots are written to files, and the same data gives the same bytes."""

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


def plain_log_axis(axes: Any) -> None:
    """Make the y axis logarithmic, with labels such as 0.5, 20 and 1,000. Call this after drawing the data."""
    from matplotlib import ticker

    axes.set_yscale("log")
    low, high = axes.get_ylim()
    if high / low < 10:
        axes.yaxis.set_major_locator(ticker.MaxNLocator(6, steps=(1, 2, 5, 10)))
    else:
        axes.yaxis.set_major_locator(ticker.LogLocator(subs=(1, 2, 5) if high / low < 1000 else (1,), numticks=20))
    axes.yaxis.set_major_formatter("{x:,.10g}")
    axes.yaxis.set_minor_locator(ticker.NullLocator())


def save(figure: Any, path: Path) -> None:
    """Write `figure` to `path` and close it."""
    figure.savefig(path, dpi=120, metadata={"Date": None} if path.suffix == ".svg" else None)
    pyplot().close(figure)
