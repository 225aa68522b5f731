"""A dict uses its cache directly only where the kernel tells a forked child that it must not."""

import errno
import mmap
import runpy
import sys

import pytest

from raftkv import Unavailable
from raftkv.objects import dictionary
from raftkv.server.clients.local_reads import LocalReader
from raftkv.support import forks
from tests.objects.driven_node import DrivenNode


class Refusing(mmap.mmap):
    def madvise(self, advice):
        raise OSError(errno.EINVAL, "Invalid argument")


class Ignoring(mmap.mmap):
    def madvise(self, advice):
        pass


@pytest.mark.parametrize(("platform", "memory"), [("linux", Refusing), ("linux", Ignoring), ("darwin", mmap.mmap)])
def test_without_the_safeguard_every_read_asks_the_node(monkeypatch, platform, memory):
    process_flag = runpy.run_path(forks.__file__)["process_flag"]
    with monkeypatch.context() as patch:
        patch.setattr(sys, "platform", platform)
        patch.setattr(mmap, "mmap", memory)
        process_flag()
    monkeypatch.setattr(dictionary, "process_flag", process_flag)
    node = DrivenNode("HSET d a 1")
    assert node.items["a"] == node.items["a"] == 1
    node.state = LocalReader(lambda: None, {})  # a real node knows that it is in another process
    with pytest.raises(Unavailable):
        node.items["a"]
