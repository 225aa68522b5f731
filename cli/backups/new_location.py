"""The step that `raftkv recover` and `raftkv backup restore` print when their result does not continue the backup.

Such a cluster does not claim to descend from the earlier one, because that claim could hide a real fork.
"""

from __future__ import annotations

from typing import Final

EARLIER_LOCATION_STEP: Final = (
    "If the nodes' backup_to has changed since this backup, first give them an unused one, or their backup would fork."
)
"""For a restore that continues the backup in its source, which need not be the nodes' location any more."""


def new_location_step(*, is_sharded: bool) -> str:
    """Return the step, in lines. The commands do not know the nodes' settings."""
    nodes = "the nodes of all groups" if is_sharded else "every node"
    return (
        f"If the cluster has a continuous backup, give {nodes} a new backup_to before you start any.\n"
        "Change it in the directory of `raftkv init` too, such as prod/, from which added nodes get their settings.\n"
        "In the former location the backup would fork, and `raftkv backup verify` and the next restore would fail."
    )
