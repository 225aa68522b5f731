"""One embedded node for these tests, and the command line connected to it."""

import pytest
from click.testing import CliRunner

import raftkv
from raftkv.admin.servers import client_settings
from raftkv.client.direct import DirectConnection
from raftkv_cli.main import main
from tests.objects.conftest import node as node


@pytest.fixture
def target(node):
    """A connection to the node, which has no keys."""
    raftkv.Registry(node).delete("", prefix=True)
    with DirectConnection(str(client_settings(node.url).addresses[0]), timeout_s=60) as connection:
        connection.call("FLUSHALL")
        yield connection


@pytest.fixture
def cli(target):
    """A function that runs a command and checks its exit code."""

    def run(*arguments, stdin=None, code=0, login="", path=""):
        words = [*map(str, arguments), "--server", f"raftkv://{login}{target.address}{path}?timeout=60"]
        result = CliRunner().invoke(main, words, input=stdin, catch_exceptions=False)
        assert result.exit_code == code, result.stderr
        return result

    return run
