"""Where the program begins: `python -m raftkv_cli` is `raftkv`.

Loading the commands takes a while, in which a node must not be ended by the signal that asks it to stop. It is kept short, because a
node that is restarted is missed: `raftkv.server.process.main` lets the collector of garbage go on when there may be any.
"""

from __future__ import annotations

import gc
import os
import sys

from raftkv.server.process.signals import block_stop_signals


def main() -> None:
    """The command `raftkv`."""
    _open_what_is_closed()
    if sys.argv[1:2] == ["node"]:
        block_stop_signals()
        gc.disable()
        # structlog loads rich where it is installed, and shows errors with it: slowly, in colours, with the values of all variables.
        sys.modules["rich"] = None  # type: ignore[assignment]  # this is how Python is told that there is no such module
        import structlog  # noqa: F401

        del sys.modules["rich"]  # others may need it: a settings file is compared with what all commands take
    from raftkv_cli.main import main as commands

    commands()


def _open_what_is_closed() -> None:
    """Whoever starts a node that is to outlive his session may have closed standard input, output and error. What the node opens next would
    get their numbers, its log for example, and what some library prints would be written there. A command that could not print would fail
    after it was done. What is written goes nowhere from now on, and nothing can be read."""
    while (opened := os.open(os.devnull, os.O_WRONLY)) <= 2:
        pass
    os.close(opened)
    if sys.stdin is None:
        sys.stdin = os.fdopen(0, closefd=False)
    if sys.stdout is None:
        sys.stdout = os.fdopen(1, "w", closefd=False)
    if sys.stderr is None:
        sys.stderr = os.fdopen(2, "w", closefd=False)


if __name__ == "__main__":
    main()
