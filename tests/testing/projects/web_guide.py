"""Tests of the recipes in the guide on web servers. The recipes leave out their imports."""

import asyncio
import contextlib
import functools
import runpy
from pathlib import Path

import flask
import pytest

import raftkv


@functools.cache
def imported(name):
    """The application's framework only has to enter the lifespan, which the test does itself."""
    names = {"contextlib": contextlib, "flask": flask, "raftkv": raftkv, "FastAPI": dict}
    return runpy.run_path(f"{name}.py", names)


@pytest.fixture(autouse=True)
def _no_directory_is_opened():
    yield
    assert not Path("data").exists()


@pytest.mark.parametrize("key", ["first", "second"])
def test_a_node_that_starts_in_the_lifespan(raftkv_single_node, key):
    web = imported("lifespan")
    raftkv_single_node.redirect(web["node"])

    async def serve():
        async with web["app"]["lifespan"](web["app"]):
            await web["settings"].set(key, 1)
            return await web["settings"].copy()

    assert asyncio.run(serve()) == raftkv.ReplicatedDict(raftkv_single_node.client, "settings") == {key: 1}


@pytest.mark.parametrize("key", ["first", "second"])
def test_a_node_that_starts_at_import(raftkv_single_node, key):
    raftkv_single_node.redirect(Path("data"))
    imported("at_import")["settings"][key] = 1
    assert raftkv.ReplicatedDict(raftkv_single_node.client, "settings") == {key: 1}


def test_two_nodes_of_one_directory(raftkv_single_node):
    raftkv_single_node.redirect(Path("data"))
    imported("two_nodes")
    assert raftkv.ReplicatedCounter(raftkv_single_node.client, "hits").get() == 2


def test_a_later_test_that_forgets_to_redirect_fails():
    for node in (imported("lifespan")["node"], raftkv.Node("data")):
        with pytest.raises(raftkv.InvalidRequest, match="redirect"):
            node.start()
