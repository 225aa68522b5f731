"""A program's subclasses may have everyday private attributes, and may store attributes as items."""

import threading

import pytest

import raftkv
from tests.compat.nodes import free_address


class Service(raftkv.Node):
    def __init__(self, directory):
        super().__init__(directory, client=None, peer=str(free_address()))
        self._stop = threading.Event()


class PublicAttributesAreItems(raftkv.ReplicatedDict):
    def __setattr__(self, name, value):
        if name.startswith("_"):
            self.__dict__[name] = value
        else:
            self[name] = value


class NewAttributesAreItems(raftkv.ReplicatedDict):
    def __init__(self, node, name):
        super().__init__(node, name)
        self._local = threading.local()

    def __setattr__(self, name, value):
        if "_local" in vars(self) and name not in vars(self):
            self[name] = value
        else:
            super().__setattr__(name, value)


@pytest.mark.long
@pytest.mark.parametrize("kind", [PublicAttributesAreItems, NewAttributesAreItems])
def test_subclasses_read_write_and_close(tmp_path, kind):
    with Service(tmp_path) as node:
        settings = kind(node, "settings")
        settings.colour = "blue"
        assert [settings["colour"], settings["colour"], settings.within(20)["colour"]] == ["blue"] * 3
        assert settings.copy() == {"colour": "blue"}
    assert not node.running
