"""Checks the machine versions in the committed log against the releases and settings of the simulated machines."""

from typing import Protocol

from raftkv.kv.cluster_settings import ClusterSettings
from raftkv.kv.versions import FIRST_VERSION
from raftkv.kv.versions.rules import RULES
from raftkv.raft.types import Configuration, Index, Member, NodeId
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
        self.spares_learners = False
        """Whether the nodes have the setting `voters`, with which the version does not wait for a stopped learner."""
        self._needed: list[NodeId] = []
        self._changes: int | None = None

    def check_batch(self, index: Index, version: int) -> None:
        """Check that the version never falls, and rises only as far as every needed member supports and allows."""
        if version < self.version:
            raise Violation(
                "version order", f"entry {index} has version {version}, after an entry of version {self.version}"
            )
        if version > self.version:
            self.version = version
            self._check_support(index)
            holding = [name for name in self._needed if self.machines[name].max_version < version]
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

    def check_configuration(self, index: Index, configuration: Configuration) -> None:
        """Check that every needed member can apply the log."""
        self.members = configuration.members
        learners = {*configuration.learners} - {*configuration.standbys, *configuration.outgoing}
        self._needed = [one.id for one in self.members if not (self.spares_learners and one.id in learners)]
        self._check_support(index)

    def _check_support(self, index: Index) -> None:
        outdated = [name for name in self._needed if self.machines[name].supported_version < self.version]
        if outdated:
            raise Violation(
                "version supported", f"at entry {index} the members {outdated} do not support version {self.version}"
            )
