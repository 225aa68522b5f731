"""Lines that are typed at a terminal: edited, completed and remembered where Python has readline, else plain.

A line that is interrupted by Ctrl-C is dropped. It knows nothing of nodes: it is told what may be completed, and what is not to be kept.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Sequence

import click

from raftkv_cli.shell.history import History

try:
    import readline
except ImportError:  # Windows
    editing = False
else:
    editing = True


def completions(text: str, names: Sequence[str]) -> list[str]:
    """What the beginning of a line may become: names of commands, and after ``CLIENT `` those inside it; in the case that was typed."""
    typed = text.upper()
    found = [f"{name} " for name in names if name.startswith(typed) and " " not in name[len(typed) :]]
    return found if not text or text[0].isupper() else [name.lower() for name in found]


class Prompt:
    """Where lines are typed.

    Args:
        names: the commands that can be completed, when they are asked for.
        history: where lines are remembered; None to forget them.
    """

    def __init__(self, names: Callable[[], Sequence[str]], history: History | None) -> None:
        self._names = names
        self._history = history
        self._found: list[str] = []
        if editing:
            self._begin()

    def read(self, prompt: str) -> str | None:
        """A line; None at the end of input. Bytes that are no text are in it as surrogates.

        Raises:
            KeyboardInterrupt: it was interrupted.
        """
        try:
            return input(prompt)
        except EOFError:
            click.echo()
            return None

    def keep(self, line: str) -> None:
        """Remember a line that was read."""
        if not editing:
            return
        if line != readline.get_history_item(readline.get_current_history_length()):
            readline.add_history(line)
            self._try_history(lambda history: history.add(line))

    def _begin(self) -> None:
        readline.set_auto_history(False)
        readline.set_completer_delims("")  # what is completed is the whole line, so that CLIENT LIST can be
        readline.set_completer(self._complete)
        libedit = "libedit" in (readline.__doc__ or "")  # as on macOS
        readline.parse_and_bind("bind ^I rl_complete" if libedit else "tab: complete")
        self._try_history(self._recall)

    def _recall(self, history: History) -> None:
        for line in history.load():
            readline.add_history(line)

    def _complete(self, text: str, state: int) -> str | None:
        if state == 0:
            self._found = completions(text, self._names())
        return self._found[state] if state < len(self._found) else None

    def _try_history(self, do: Callable[[History], object]) -> None:
        """A history that cannot be kept is said once, and is no reason not to work."""
        if self._history is None:
            return
        try:
            do(self._history)
        except OSError as error:
            self._history = None
            click.echo(f"lines are not remembered: {error}", err=True)


def accept_any_bytes() -> None:
    """Let what is typed or pasted be any bytes: those that are no text come as surrogates."""
    if hasattr(sys.stdin, "reconfigure"):
        sys.stdin.reconfigure(errors="surrogateescape")
