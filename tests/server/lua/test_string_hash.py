"""The change of Lua's string hash leaves every library alone that it cannot vouch for.

Each case has a process of its own, because the change must come before the first Lua state.
"""

import subprocess
import sys
from pathlib import Path

import pytest
from lupa import lua51

from raftkv.server.lua import string_hash

PROGRAM = """
import sys
sys.path += sys.argv[1:]
import string_hash
from lupa import lua51
library = lua51.__file__
{fault}
print(string_hash.hash_whole_strings(library))
print(lua51.LuaRuntime().execute("return ({{[...] = 1}})[('x'):rep(99) .. 'y']", "x" * 99 + "y"))
"""


@pytest.mark.parametrize(
    "fault",
    ["string_hash._COPIES = {}", "string_hash.copies_in = lambda library: 99", "sys.modules['ctypes'] = None"],
    ids=["unknown build", "missed copy", "no ctypes"],
)
def test_a_doubtful_library_is_not_changed(fault):
    """Equal long strings are still the same key."""
    paths = [Path(string_hash.__file__).parent, Path(lua51.__file__).parent.parent]
    command = [sys.executable, "-I", "-S", "-B", "-c", PROGRAM.format(fault=fault), *paths]
    assert subprocess.run(command, capture_output=True, text=True, check=True).stdout.split() == ["False", "1"]
