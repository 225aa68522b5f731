"""Checks the machine versions in the committed log against the releases and settings of the simulated machines."""

from typing import Protocol

from raftkv.kv.cluster_settings import ClusterSettings
from raftkv.kv.versions import FIRST_VERSION
from raftkv.kv.versions.rules import RULES
from raftkv.raft.types import Index, Member, NodeId
from raftkv.sim.trace import Violation


class Installation(Protocol):
    """The release and settings installed on a machine; see `sim.host.Host`."""

    supported_version: int
    max_version: int


class VersionChecker:
    """Receives each committed entry once, in order, and raises `Violation` when an upgrade rule is broken.

    Every `Host` adds itself to `machines`.
    """

    def __init__(self) -> None:
        self.machines: dict[NodeId, Installation] = {}
        self.version = FIRST_VERSION
        """The version of the newest batch."""
        self.members: tuple[Member, ...] = ()
        """The members in the newest configuration."""
        self._changes: int | None = None

    def check_batch(self, index: Index, version: int) -> None:
        """Check that the version never falls, and rises only as far as every member supports and allows."""
        if version < self.version:
            raise Violation(
                "version order", f"entry {index} has version {version}, after an entry of version {self.version}"
            )
        if version > self.version:
            self.version = version
            self._check_support(index)
            holding = [member.id for member in self.members if self.machines[member.id].max_version < version]
            if holding:
                raise Violation(
                    "version held", f"entry {index} raises the version to {version} while {holding} hold it back"
                )

    def check_settings(self, index: Index, settings: ClusterSettings) -> None:
        """Check that the version stores them, and that no change was lost. `sim.faults.settings` counts them up."""
        changes, before = settings.numbers["backup_keep"], self._changes
        if not RULES[self.version].stores_settings:
            raise Violation("version supported", f"entry {index} holds settings at version {self.version}")
        if before is not None and changes != before + 1:
            raise Violation("settings order", f"entry {index} holds change {changes} of the settings, after {before}")
        self._changes = changes

    def check_configuration(self, index: Index, members: tuple[Member, ...]) -> None:
        """Check that every member can apply the log."""
        self.members = members
        self._check_support(index)

    def _check_support(self, index: Index) -> None:
        outdated = [member.id for member in self.members if self.machines[member.id].supported_version < self.version]
        if outdated:
            raise Violation(
                "version supported", f"at entry {index} the members {outdated} do not support version {self.version}"
            )
