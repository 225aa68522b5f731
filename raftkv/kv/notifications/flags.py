"""The value of `notify-keyspace-events`: letters that select channels and classes of events, as in Redis."""

from typing import Final

FLAGS_ROW: Final = b"mnotify"
"""The letters of the last CONFIG SET, which override each node's setting; absent before the first."""

KEYSPACE: Final = "K"
KEYEVENT: Final = "E"

_ALL: Final = "g$lshzxetd"
"""What `A` stands for. Nothing is evicted (`e`), and there are no modules (`d`)."""


def canonical(letters: str) -> str:
    """Return `letters` with `A` expanded, in a fixed order and without repetition.

    Raises:
        ValueError: a letter is unknown or not supported.
    """
    if not set(letters) <= set(_ALL + "AKEmn"):
        raise ValueError("Invalid event class character. Use 'Ag$lshzxeKEtmdn'.")
    if "m" in letters:
        raise ValueError("key miss events (m) are not supported")
    return "".join(letter for letter in _ALL + "n" + KEYSPACE + KEYEVENT if letter in letters.replace("A", _ALL))


def shown(flags: str) -> str:
    """Return canonical `flags` as CONFIG GET reports them."""
    return flags.replace(_ALL, "A")
