"""A stand-in for `raftkv.node.replica.versions.Versions` in harnesses that have no Raft core."""

from raftkv.kv.versions import MACHINE_VERSION


class FixedVersions:
    """A cluster whose leaders stamp every batch with `version`. A test may change it."""

    raise_is_due = False
    log_is_known = True
    supported = MACHINE_VERSION

    def __init__(self, version=MACHINE_VERSION):
        self.version = version

    @property
    def current(self):
        return self.version

    def batch_version(self):
        return self.version

    def proposed(self, version):
        pass

    def objection(self, node, supported):
        return None

    def obstacles(self, version):
        return None if version <= self.version else "upgrade raftkv on n2, n3"
