"""Line input for the interactive shell, with editing, completion and history where readline is available.

This module knows nothing about nodes: the caller supplies the names to complete and chooses the lines to save.
"""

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
    """Return the command or subcommand names that complete `text`, in the case that was typed."""
    typed = text.upper()
    found = [f"{name} " for name in names if name.startswith(typed) and " " not in name[len(typed) :]]
    return found if not text or text[0].isupper() else [name.lower() for name in found]


class Prompt:
    """Reads lines from the terminal.

    Args:
        names: Returns the command names to complete. Called for each completion.
        history: The history file, or None to keep no history on disk.
    """

    def __init__(self, names: Callable[[], Sequence[str]], history: History | None) -> None:
        self._names = names
        self._history = history
        self._found: list[str] = []
        if editing:
            self._begin()

    def read(self, prompt: str) -> str | None:
        """Read a line, or return None at the end of input. Undecodable bytes appear as surrogates.

        Raises:
            KeyboardInterrupt: The user pressed Ctrl-C.
        """
        try:
            return input(prompt)
        except EOFError:
            click.echo()
            return None

    def keep(self, line: str) -> None:
        """Add a line to the history, unless it repeats the previous one."""
        if not editing:
            return
        if line != readline.get_history_item(readline.get_current_history_length()):
            readline.add_history(line)
            self._try_history(lambda history: history.add(line))

    def _begin(self) -> None:
        readline.set_auto_history(False)
        readline.set_completer_delims("")  # complete the whole line, so that two-word names such as CLIENT LIST work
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
        """Run `do` on the history file. On an error, warn once and continue without the file."""
        if self._history is None:
            return
        try:
            do(self._history)
        except OSError as error:
            self._history = None
            click.echo(f"the history is not being saved: {error}", err=True)


def accept_any_bytes() -> None:
    """Make standard input decode invalid bytes as surrogates instead of failing."""
    if hasattr(sys.stdin, "reconfigure"):
        sys.stdin.reconfigure(errors="surrogateescape")
