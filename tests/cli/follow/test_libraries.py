"""Function libraries stay equal too."""

import pytest

from tests.cli.follow.sides import refusal

pytestmark = pytest.mark.long


def load(server, library, function):
    code = f"#!lua name={library}\nredis.register_function('{function}', function() return '{library}' end)"
    server.call("FUNCTION", "LOAD", "REPLACE", code)


def sources(server):
    return {library[-1] for library in server.call("FUNCTION", "LIST", "WITHCODE")}


def test_libraries_are_loaded_replaced_and_deleted(sides):
    for library, function in ("af", "bg", "ch"):
        load(sides.source, library, function)
    with sides.following() as follower:
        assert sources(sides.target) == sources(sides.source)
        sides.change("FUNCTION FLUSH")
        load(sides.source, "a", "g")
        load(sides.source, "b", "f")
        follower.round()
        assert sources(sides.target) == sources(sides.source)
        load(sides.source, "d", "i")
        assert sides.cut_over(follower).problems == []
    assert [sides.target.call("FCALL", function, 0) for function in "fgi"] == [b"b", b"a", b"d"]


def test_another_clients_library_is_kept(sides):
    sides.copy_once()
    load(sides.target, "theirs", "f")
    assert "before the cutover" in refusal(sides.copy_once)
    assert len(sources(sides.target)) == 1


def test_a_library_that_the_cluster_refuses_is_named(sides):
    sides.target.call("ACL", "SETUSER", "default", "-function|load")
    load(sides.source, "refused", "f")
    with sides.following() as follower:
        [problem] = sides.cut_over(follower).problems
    assert '"refused"' in problem["reason"]
