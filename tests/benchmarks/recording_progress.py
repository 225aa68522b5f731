"""A test double for the progress display of a benchmark."""


class RecordingProgress:
    """A progress display that records the system of each trial."""

    def __init__(self) -> None:
        self.trials: list[str] = []

    def start_trial(self, title: str, system: str, round_: str) -> None:
        """Record the trial's system."""
        self.trials.append(system)

    def set_status(self, text: str) -> None:
        """Ignore the status."""
