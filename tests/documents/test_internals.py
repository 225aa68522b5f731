"""The example and the tables in docs/internals/ agree with the code."""

import configparser
import re
import runpy

from raftkv.codec import peer_messages
from raftkv.kv.commands.declaration import tagged_classes
from raftkv.kv.replies import OK, Failure
from raftkv.kv.versions import MACHINE_VERSION
from raftkv.raft import messages
from tests.compat.release import MACHINE_VERSIONS
from tests.documents.pages import ROOT
from tests.kv.driver import Driver
from tests.kv.newer_commands import add_commands


def read(name):
    return (ROOT / "docs/internals" / name).read_text(encoding="utf-8")


def test_the_example_command_works(monkeypatch, tmp_path):
    """The command in adding-a-command.md is parsed, logged and applied like any other."""
    [code] = re.findall(r"(?ms)^```python\n(.*?)^```$", read("adding-a-command.md"))
    (tmp_path / "example.py").write_text(code, encoding="utf-8")
    example = runpy.run_path(str(tmp_path / "example.py"))
    assert example["SwapStrings"].since_version == max(MACHINE_VERSIONS.values()) + 1
    example["SwapStrings"].since_version = MACHINE_VERSION  # the next version may not have begun
    add_commands(monkeypatch, example["FAMILY"].specs, tagged_classes(example))
    driver = Driver()
    *replies, missing = driver.write("SET a 1", "SET b 2", "STRSWAP a b", "STRSWAP a c")
    assert replies == [OK, OK, OK]
    assert isinstance(missing, Failure)
    assert driver.read("MGET a b") == [b"2", b"1"]


def test_the_architecture_lists_the_packages_in_the_order_of_their_imports():
    config = configparser.ConfigParser()
    config.read(ROOT / "setup.cfg", encoding="utf-8")
    layers = ["cli | benchmarks", *config["importlinter:contract:layers"]["layers"].strip().splitlines()]
    depths = {name: depth for depth, layer in enumerate(layers) for name in layer.split(" | ")}
    first_cells = re.findall(r"(?m)^\|[^|]+", read("architecture.md").partition("## Packages")[2])
    listed = re.findall(r"`(\w+)/?`", "".join(first_cells))
    assert set(listed) == set(depths)
    assert listed == sorted(listed, key=depths.get)


def test_the_peer_protocol_lists_every_message():
    """The table has each message class with its tag."""
    listed = {name: int(tag) for tag, name in re.findall(r"[|,] (\d+) `([A-Z]\w+)`", read("format-peer.md"))}
    configs = {
        value.__name__: value.__struct_config__
        for module in (messages, peer_messages)
        for value in vars(module).values()
        if isinstance(value, type) and value.__module__ == module.__name__ and hasattr(value, "__struct_config__")
    }
    assert listed == {name: config.tag for name, config in configs.items() if isinstance(config.tag, int)}
