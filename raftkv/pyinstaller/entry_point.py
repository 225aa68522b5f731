"""The `pyinstaller40` entry point."""

from pathlib import Path


def hook_directories() -> list[str]:
    """Return the directories of the hooks."""
    return [str(Path(__file__).parent)]
