"""An embedded node without threads, whose entries the test applies."""

from types import SimpleNamespace

from raftkv import ReplicatedDict, Unavailable
from raftkv.client.embedded import EmbeddedNode
from raftkv.objects.dict_keys import to_field
from raftkv.server.clients.local_reads import LocalReader
from raftkv.storage.state.write_back import WriteBackStore
from tests.kv.driver import Driver, empty_store

UNPACKED = 'long "' + "x" * 3_000 + '"'
"""A hash with this item has a row for each field."""


class DrivenNode(EmbeddedNode):
    """The state of `driver`. A read that would need a request raises `Unavailable`."""

    state = None

    def __init__(self, *requests, driver=None):
        self.driver = driver or Driver(WriteBackStore(empty_store()))
        self.write = self.driver.write
        self.write(*requests)
        self.replica = SimpleNamespace(machine=self.driver.machine, ready_to_serve=True, leader="n1")
        self.state = LocalReader(lambda: self.replica, {})
        self.state.replica_changed()
        self.items = ReplicatedDict(self, "d")

    @property
    def client(self):
        raise Unavailable("the read is not local")

    def compare(self, keys):
        for key in [*keys] * 2:
            stored = self.driver.read([b"HGET", b"d", to_field(key)])
            assert (self.items.get(key), key in self.items) == (stored and int(stored), stored is not None)
            assert stored is None or self.items[key] == int(stored)
            assert self.state.read((b"HLEN", b"d")) == self.driver.read("HLEN d")
            fields = self.state.read_hash(b"d", with_values=False)
            assert [field for page in fields for field in page] == [*self.driver.read("HKEYS d")]
