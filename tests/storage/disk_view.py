"""A base for disks that change single operations of another disk."""

from collections.abc import Callable

from raftkv.storage.disk import DirectoryLock, Disk


class View:
    """A `Disk` that hands everything to another one."""

    def __init__(self, disk: Disk) -> None:
        self.disk = disk
        self.create = disk.create
        self.open = disk.open
        self.exists = disk.exists
        self.list = disk.list
        self.rename = disk.rename
        self.hard_link = disk.hard_link
        self.unlink = disk.unlink
        self.deferred_free = disk.deferred_free
        self.mkdir = disk.mkdir
        self.remove_tree = disk.remove_tree
        self.sync_directory: Callable[[str], None] = disk.sync_directory
        self.lock: Callable[[str], DirectoryLock] = disk.lock
        self.free_space = disk.free_space
