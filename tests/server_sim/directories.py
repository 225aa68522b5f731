"""What the operator knows of a data directory, and of a copy of one."""

from dataclasses import dataclass, field, replace
from pathlib import Path

from tests.server_sim.internals import Position
from tests.server_sim.world.disks import copy_directory

NOTHING = Position()


@dataclass(eq=False)
class Directory:
    """What a data directory held when its node last ran. An ephemeral node's has no `path`.

    Attributes:
        identity: The cluster id and the unique id, once it has both.
        last: The last entry that is known to be on its disk.
        kept: The last committed entry that is known to be there.
        end_index: No entry after this one can be there.
        configuration: The newest one in its log.
        has_grown: Its cluster has ever had a second member.
        was_member: It has stored a committed configuration that lists it.
        is_old: It was put back from a copy, or started with `restored`, and has not caught up.
        owed: The last committed entry when it was put back.
        needs_flag: It is a snapshot that no node has marked as a copy yet, so each start gets `restored`.
        blind_excuse: Why it may count like any node although it is old: it was started without `restored`, or trusted.
        source: The copy from which it was started without `restored`, until its node has noticed that.
        alarm_code: The code of its last alarm as an old copy.
        is_trusted: The operator has given that code for this very directory.
        remembers: The copies of other nodes that it can prove to be old, each with the kind of its evidence.
        is_backup: It was restored from a backup, and the operator's cluster is another one.
        is_template: It is a copy of the operator's restored backup from before the first start, so it records no start.
        backup_keys: The writes that such a backup must have.
        is_foreign: Such a backup is of a cluster that was created separately from the operator's.
        rival: The excuse under which its node has begun to lead another cluster than the operator's.
        is_quarantined: Its state has diverged, so `raftkv recover` refuses it.
        has_refused: Its node has exited because it met another cluster, or newer members.
    """

    path: Path | None = None
    identity: tuple | None = None
    incarnation: int = 0
    last: Position = NOTHING
    kept: Position = NOTHING
    end_index: int = 0
    configuration: object = None
    has_grown: bool = False
    was_member: bool = False
    is_old: bool = False
    owed: Position = NOTHING
    needs_flag: bool = False
    blind_excuse: str = ""
    source: Copy | None = None
    alarm_code: str = ""
    is_trusted: bool = False
    remembers: dict = field(default_factory=dict)
    is_backup: bool = False
    is_template: bool = False
    backup_keys: list | None = None
    is_foreign: bool = False
    rival: str = ""
    is_quarantined: bool = False
    has_refused: bool = False

    def copy_to(self, path, *, is_snapshot):
        copy_directory(self.path, path, is_snapshot=is_snapshot)
        return replace(self, path=path, remembers=dict(self.remembers))

    def update(self, node):
        self.incarnation, self.last, self.end_index = node.incarnation, node.persisted, node.end_index
        self.configuration = node.configuration
        self.needs_flag = self.needs_flag and not node.is_marked
        self.has_grown |= len(self.configuration.members) > 1
        if node.unique_id:
            self.identity = node.cluster_id, node.unique_id


@dataclass(eq=False)
class Copy:
    """A copy of the directory of the node `owner`."""

    owner: str
    directory: Directory
    taken_s: float
