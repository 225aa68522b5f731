"""To a program that detects features, a held cluster looks like the release of its machine version."""

import pytest
import redis

from raftkv.kv.added_commands import ADDED_IN
from raftkv.kv.command import Kind
from raftkv.kv.commands.table import SPECS
from tests.compat.nodes import NodeProcess
from tests.compat.release import MACHINE_VERSIONS

PROBES = {
    2: ["ZRANK z m WITHSCORE", "ZREVRANK z m WITHSCORE", "HSCAN h 0 NOVALUES"],
    3: ["GEOADD g 1 1 m", "GEOPOS g m"],
    7: [
        "HSETEX h EX 10 FIELDS 1 f v",
        "hgetex h FIELDS 1 f",
        "HGETDEL",
        "MSETEX nonsense k v",
        "FCALL f 0",
        "FUNCTION DUMP",
        "FUNCTION RESTORE payload",
        ["FUNCTION", "LOAD", "#!lua name=lib\n"],
        "XREAD STREAMS s +",
        ["EVAL", "return redis.pcall('HGETDEL')", "0"],
        ["EVAL", "return redis.pcall('XREAD', 'STREAMS', 's', '+')", "0"],
    ],
}


@pytest.fixture(
    scope="module",
    params=[
        pytest.param(name, marks=pytest.mark.long if name == "0.6.0" else pytest.mark.exhaustive)
        for name, version in MACHINE_VERSIONS.items()
        if version < max(PROBES)
    ],
)
def pair(request, releases, tmp_path_factory):
    """A node of a release, a node that is held at its version, and that version."""
    release, directory = releases(request.param), tmp_path_factory.mktemp("held")
    with NodeProcess(directory, "old") as old, NodeProcess(directory, "held") as held:
        old.start("--cluster", f"old={old.peer}", release=release)
        held.start_alone("--max-machine-version", release.machine_version)
        old.wait_until_serving()
        for node in (old, held):
            node.call("HSET h f v")
        yield old, held, release.machine_version


def error_of(node, request):
    with pytest.raises(redis.ResponseError) as raised:
        node.call(request)
    return str(raised.value)


def test_it_lists_the_releases_commands_and_those_that_need_no_version(pair):
    old, held = ({name.decode() for name in node.call("COMMAND LIST")} for node in pair[:2])
    assert old <= held
    assert not (held - old) & ADDED_IN.keys()
    logged = {name for name in held - old if SPECS[name.partition("|")[0]].kind is not Kind.CONNECTION}
    assert logged == {"raftkv.import"}  # another name of RAFTKV.EXEC


def test_its_errors_begin_with_the_releases(pair):
    old, held, version = pair
    probes = {2: PROBES[2]} if version == 1 else PROBES  # 0.1.0 has no Lua, and words its advice differently
    for needed, requests in probes.items():
        for request in requests if needed > version else ():
            before, now = error_of(old, request), error_of(held, request)
            assert now.startswith(f"{before}; this command needs machine version {needed}")
