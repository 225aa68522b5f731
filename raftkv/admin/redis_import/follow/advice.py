"""What to do after a move has stopped. The conditions are those under which `Claim.begin` continues a move."""

from typing import Final

from raftkv.admin.reporter import Hint, Reporter

NAME: Final = "raftkv-import/follow"
"""The name of the importer's lock, and of the registry key that records the move."""


def start_again(reporter: Reporter) -> str:
    """Return the advice for a move that cannot continue."""
    return (
        "To discard ALL data in the cluster and start again, as after a rehearsal, send FLUSHALL and FUNCTION FLUSH "
        f"with `{reporter.hint(Hint.SHELL)}`, and run `{reporter.hint(Hint.DELETE_REGISTRY_KEY, NAME)}`"
    )


def continue_or_start_again(reporter: Reporter) -> str:
    """Return the advice for a move whose repair may need a restart."""
    return (
        "The same command continues the move, unless the source or a node stops or restarts first, as for a new "
        f"setting. In that case the move must start again. {start_again(reporter)}"
    )
