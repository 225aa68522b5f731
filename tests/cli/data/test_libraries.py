"""Imports from Redis and the export for Redis carry libraries of functions."""

import json

import pytest

from raftkv.kv.stored_scripts import library_format
from tests.e2e.redis_data import load, running_redis
from tests.server.lua.libraries import library

pytestmark = pytest.mark.long


@pytest.fixture
def redis(target, tmp_path):
    with running_redis(tmp_path) as connection:
        yield connection
    target.call("FUNCTION", "FLUSH")


@pytest.fixture(params=["server", "file"])
def problems_of_import(request, cli, redis, tmp_path):
    def run(*options, code=0, login=""):
        redis.call("SAVE")
        source = redis.address if request.param == "server" else tmp_path / "dump.rdb"
        summary = json.loads(cli("import", "redis", source, "--json", *options, code=code, login=login).stdout)
        return [problem["reason"] for problem in summary["problems"]]

    return run


def test_a_library_that_differs_needs_replace(problems_of_import, redis, target):
    """The function f has moved to another library, which therefore fits only after the replacement."""
    target.call("FUNCTION", "LOAD", library("return 'old'"))
    for name, function in (("a", "f"), ("lib", "g"), ("z", "h")):
        redis.call("FUNCTION", "LOAD", library(f"return '{name}'", name, function))
    moved, differing = sorted(problems_of_import(code=1))
    assert ("Function f already exists" in moved, "--replace" in differing) == (True, True)
    assert [target.call("FCALL", function, 0) for function in "fh"] == [b"old", b"z"]
    assert problems_of_import("--replace") == problems_of_import() == []
    assert [target.call("FCALL", function, 0) for function in "fgh"] == [b"a", b"lib", b"z"]


def test_keys_are_imported_although_libraries_are_refused(problems_of_import, redis, target, monkeypatch):
    monkeypatch.setattr(library_format, "MAX_SOURCE_BYTES", 200)
    redis.call("FUNCTION", "LOAD", library(" " * 200, "large", "g"))
    redis.pipeline([("FUNCTION", "LOAD", library("")), ("SET", "k", "v")])
    target.call("ACL", "SETUSER", "mover", "on", ">p", "~*", "+@all", "-function")
    try:
        large, forbidden = problems_of_import(code=1, login="mover:p@")
    finally:
        target.call("ACL", "DELUSER", "mover")
    assert ('"large"' in large, "NOPERM" in forbidden, target.call("GET", "k")) == (True, True, b"v")


def test_only_a_whole_export_for_redis_has_the_libraries(cli, redis, target):
    target.call("FUNCTION", "LOAD", library("return 7"))
    exported = cli("export", "--format", "resp")
    for _ in range(2):
        load(redis, exported.stdout_bytes)
    assert (redis.call("FCALL", "f", 0), "libraries" in exported.stderr) == (7, False)
    for options in ((), ("--format", "resp", "--db", 0)):
        other = cli("export", *options)
        assert ("libraries (1)" in other.stderr, "register_function" in other.stdout) == (True, False)
