"""The commands of a released machine version never change: a node of that release stops at an unknown tag."""

import pytest

from raftkv.kv.commands import table
from raftkv.kv.versions import MACHINE_VERSION
from tests.compat.release import MACHINE_VERSIONS

ADDED = {
    1: ("1-11 20-55 60-72 80-91 100-102 110-121 130-150 160-161 170-171 180-183 190-195 200-225", 412),
    2: ("300-303 310-315 320-325 330-343 350-353 380-382 400-407 430-431 440-442", 137),
    3: ("580-581 600-606 630-631 700-704", 62),
    4: ("607-607", 1),
    5: ("", 0),
    6: ("", 0),
    7: ("226-228 240-242 383-389 408-408", 52),
    8: ("172-172", 2),
    9: ("443-443 900-900 910-911", 21),
    10: ("901-901 912-913", 19),
}
"""The tags that each version added, and the number of their fields. Never edit a row; begin a new version instead."""


@pytest.mark.parametrize("version", sorted(set(MACHINE_VERSIONS.values())))
def test_a_released_version_keeps_its_commands(version):
    """A new option needs a new command too, because the release would skip its field."""
    spans, fields = ADDED[version]
    tags = set()
    for span in spans.split():
        first, last = map(int, span.split("-"))
        tags.update(range(first, last + 1))
    commands = [command for command in table._CLASSES if command.since_version == version]
    assert {command.__struct_config__.tag for command in commands} == tags
    assert sum(len(command.__struct_fields__) for command in commands) == fields


def test_no_command_is_newer_than_the_machine_version():
    assert max(command.since_version for command in table._CLASSES) <= MACHINE_VERSION
