"""Calls a subclass's overrides of the private methods through which PySyncObj learns of leaders and connections.

Programs override them to observe these events. Each tick compares the cluster with the previous tick's, so an override
runs after the event and cannot prevent it.
"""

from collections.abc import Callable, Collection
from typing import Any, Final

_PRIVATE: Final = "_SyncObj__"
HOOKS: Final = (
    "_checkCommandsToApply",
    *(_PRIVATE + name for name in ("setState", "onBecomeLeader", "onLeaderChanged")),
    *(f"{_PRIVATE}on{kind}Node{event}" for kind in ("", "Readonly") for event in ("Connected", "Disconnected")),
)
_LEADER: Final = 2


class Notifications:
    """Reports changes to the overridden `hooks` of `owner`, a `SyncObj` whose role number `role` returns."""

    def __init__(self, owner: Any, role: Callable[[], int], hooks: Collection[str]) -> None:
        self._owner = owner
        self._current_role = role
        self._hooks = hooks
        self._role = 0
        self._leader: object = None
        self._connected: dict[str, set[object]] = {"": set(), "Readonly": set()}

    def deliver(self) -> None:
        """Call the hooks for what has changed since the last call."""
        owner = self._owner
        if (role := self._current_role()) != self._role:
            self._role = role
            self._call(f"{_PRIVATE}setState", role)
            if role == _LEADER:
                self._call(f"{_PRIVATE}onBecomeLeader")
        if (leader := owner._getLeader()) != self._leader:
            self._leader = leader
            self._call(f"{_PRIVATE}onLeaderChanged")
        for kind, nodes in (
            ("", set(filter(owner.isNodeConnected, owner.otherNodes))),
            ("Readonly", owner.readonlyNodes),
        ):
            known = self._connected[kind]
            for node in known ^ nodes:
                known ^= {node}
                self._call(f"{_PRIVATE}on{kind}Node{'Connected' if node in nodes else 'Disconnected'}", node)
        self._call("_checkCommandsToApply")

    def _call(self, hook: str, *arguments: object) -> None:
        if hook in self._hooks:
            getattr(self._owner, hook)(*arguments)
