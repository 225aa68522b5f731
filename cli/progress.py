"""Support for commands that run for long: a progress bar, and cleaning up after SIGTERM or SIGHUP."""

import signal
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager


@contextmanager
def progress_bar(action: str) -> Iterator[Callable[[int, int], None]]:
    """Show progress on standard error, if that is a terminal. Yield a function that takes the done and total counts."""
    if not sys.stderr.isatty():
        yield lambda done, total: None
        return
    from rich.console import Console
    from rich.progress import Progress

    with Progress(console=Console(stderr=True)) as bar:
        task = bar.add_task(action, total=None)
        yield lambda done, total: bar.update(task, completed=done, total=total)


@contextmanager
def interrupt_on_sigterm() -> Iterator[None]:
    """Treat SIGTERM and SIGHUP like Ctrl-C, so that partial results are deleted. Under nohup, SIGHUP stays ignored."""
    if threading.current_thread() is not threading.main_thread():  # only that thread handles signals
        yield
        return
    previous = {signal.SIGTERM: signal.signal(signal.SIGTERM, signal.default_int_handler)}
    if hasattr(signal, "SIGHUP") and signal.getsignal(signal.SIGHUP) == signal.SIG_DFL:
        previous[signal.SIGHUP] = signal.signal(signal.SIGHUP, _interrupt_once)
    try:
        yield
    finally:
        for number, handler in previous.items():
            signal.signal(number, handler)


def _interrupt_once(number: int, frame: object) -> None:
    """Both the shell and the kernel report a closed terminal, and the second signal must not interrupt the cleanup."""
    signal.signal(number, lambda number, frame: None)
    raise KeyboardInterrupt
