"""The dialogue with the user of `--follow`, who watches the progress and chooses the moment of the cutover."""

from typing import Protocol


class Console(Protocol):
    """What a follower needs from a user interface.

    Attributes:
        requests: How often the user has asked to finish.
        answered: How many of those requests were declined.
    """

    requests: int
    answered: int

    def say(self, text: str) -> None:
        """Show a line."""

    def progress(self, phase: str, text: str) -> None:
        """Show the state of a phase. Frequent calls may be ignored."""

    def offer_cutover(self) -> None:
        """Say how to finish."""

    def wait(self, seconds: float) -> None:
        """Wait for `seconds`, or until the user asks to finish."""
