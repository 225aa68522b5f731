"""Tests of the programs in the guide on web services. The one for Flask leaves out its imports."""

import asyncio
import functools
import runpy
from pathlib import Path

import flag_service
import flask
import pytest

import raftkv


@functools.cache
def imported(name):
    return runpy.run_path(f"{name}.py", {"flask": flask, "raftkv": raftkv})


@pytest.fixture(autouse=True)
def _no_directory_is_opened():
    yield
    assert not Path("data").exists()


@pytest.mark.parametrize("key", ["first", "second"])
def test_a_node_that_starts_in_the_lifespan(raftkv_single_node, key):
    raftkv_single_node.redirect(flag_service.node)

    async def serve():
        async with flag_service.lifespan(flag_service.app):
            await flag_service.set_flag(key, True)
            return await flag_service.get_flags()

    assert asyncio.run(serve()) == raftkv.ReplicatedDict(raftkv_single_node.client, "flags") == {key: True}


@pytest.mark.parametrize("key", ["first", "second"])
def test_a_node_that_starts_at_import(raftkv_single_node, key):
    raftkv_single_node.redirect(Path("data"))
    imported("at_import")["settings"][key] = 1
    assert raftkv.ReplicatedDict(raftkv_single_node.client, "settings") == {key: 1}


def test_two_nodes_of_one_directory(raftkv_single_node):
    raftkv_single_node.redirect(Path("data"))
    with raftkv.Node("data", shared=True) as first, raftkv.Node("data", shared=True) as second:
        hits = raftkv.ReplicatedCounter(second, "hits")
        hits.add()
        first.close()
        hits.add()
    assert raftkv.ReplicatedCounter(raftkv_single_node.client, "hits").get() == 2


def test_a_later_test_that_forgets_to_redirect_fails():
    for node in (flag_service.node, raftkv.Node("data")):
        with pytest.raises(raftkv.InvalidRequest, match="redirect"):
            node.start()
