"""Every class that takes a node explains how to open one if it gets a path."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

import raftkv
from raftkv import aio
from raftkv.errors import InvalidSettings
from raftkv.fs import FileSystem


class Tally(raftkv.Machine):
    total: int = 0


ARGUMENTS = {
    "ReplicatedDict": ("name",),
    "ReplicatedList": ("name",),
    "ReplicatedQueue": ("name",),
    "ReplicatedSet": ("name",),
    "ReplicatedCounter": ("name",),
    "Lock": ("name",),
    "Semaphore": ("name", 2),
    "Election": ("name",),
    "Barrier": ("name", 2),
    "Lease": (),
    "Registry": (),
    "Tasks": (),
}
CLASSES = [
    *((getattr(module, name), name, rest) for module in (raftkv, aio) for name, rest in ARGUMENTS.items()),
    (Tally.replicated, "Machine.replicated", ("name",)),
    (FileSystem, "FileSystem", ()),
]


@pytest.mark.parametrize("path", ["data", "/var/lib/app/state.db", "C:\\data", Path("data")])
@pytest.mark.parametrize(("opener", "name", "rest"), CLASSES)
def test_a_path_gets_the_lines_that_open_a_node(
    opener: Callable[..., Any], name: str, rest: tuple[object, ...], path: object
) -> None:
    with pytest.raises(InvalidSettings) as raised:
        opener(path, *rest)
    *_, first, second = str(raised.value).splitlines()
    assert first.endswith('with raftkv.Node("data") as node:')
    assert second.strip() == f"{name}(node, ...)"


def test_an_address_without_a_scheme_is_shown_one_but_not_its_password() -> None:
    with pytest.raises(InvalidSettings, match="raftkv://host:7001") as raised:
        raftkv.ReplicatedDict("app:hunter2@127.0.0.1:7001", "name")
    assert "hunter2" not in str(raised.value)


def test_a_malformed_url_keeps_its_own_error() -> None:
    with pytest.raises(InvalidSettings, match="port"):
        raftkv.ReplicatedDict("raftkv://127.0.0.1:0", "name")
