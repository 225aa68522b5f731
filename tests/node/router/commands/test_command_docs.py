"""The fields of COMMAND DOCS."""

from raftkv.kv.commands.table import SPECS
from tests.node.router.harness import RouterHarness


def test_every_entry_begins_with_the_fields_that_jedis_reads_by_position():
    """Subcommands have them too."""
    [docs] = RouterHarness().do("COMMAND DOCS")
    entries = [*docs.values(), *(one for doc in docs.values() for one in doc.get(b"subcommands", {}).values())]
    assert len(entries) > len(SPECS)
    assert {tuple(doc)[:4] for doc in entries} == {(b"summary", b"since", b"group", b"complexity")}


def test_since_is_the_version_that_redis_reports(server):
    """Skipped if redis-server is not installed."""
    [docs] = RouterHarness().do("COMMAND DOCS")
    reply = server.ask([b"command", b"docs"])
    expected = {name: doc[3] for name, doc in zip(reply[::2], reply[1::2], strict=True) if name in docs}
    assert {name: docs[name][b"since"] for name in expected} == expected
