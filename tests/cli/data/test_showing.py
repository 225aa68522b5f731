"""`raftkv get`, `put`, `ls`, `scan` and `watch` against a node."""

import json
import subprocess
import sys

import pytest

import raftkv
from raftkv.admin.transfer.live import KeyPoller
from raftkv.client import Client


@pytest.mark.parametrize(
    ("write", "text", "value"),
    [
        (("SET", "k", "v"), "v", "v"),
        (("HSET", "k", "b", "2", "a", "\x1b"), 'a\t"\\x1b"\nb\t2\n', {"a": "\x1b", "b": "2"}),
        (("RPUSH", "k", "b", b"\xff"), 'b\n"\\xff"\n', ["b", {"base64": "/w=="}]),
        (("SADD", "k", "b", "a"), "a\nb\n", ["a", "b"]),
        (("ZADD", "k", "inf", "a", 2, "b"), "b\t2\na\tinf\n", [["b", 2], ["a", "inf"]]),
        (("XADD", "k", "1-1", "f", "1", "f", "2"), "1-1\tf\t1\tf\t2\n", [["1-1", ["f", "1", "f", "2"]]]),
    ],
)
def test_get_shows_every_type(cli, target, write, text, value):
    """As text, and as JSON that can be imported."""
    target.pipeline([write, ("PEXPIREAT", "k", 1 << 42)])
    line = cli("get", "k", "--json").stdout
    assert (json.loads(line)["value"], json.loads(line)["expires_at_ms"]) == (value, 1 << 42)
    cli("import", "-", "--db", 1, stdin=line)
    assert cli("get", "k").stdout == cli("get", "k", "--db", 1).stdout == text


def test_the_json_of_a_hash_keeps_the_ttls_of_its_fields(cli, target):
    target.pipeline([("HSET", "k", "short", 1, "lasting", 2), ("HPEXPIREAT", "k", 1 << 42, "FIELDS", 1, "short")])
    cli("import", "-", "--db", 1, stdin=cli("get", "k", "--json").stdout)
    _, times = target.pipeline([("SELECT", 1), ("HPEXPIRETIME", "k", "FIELDS", 2, "short", "lasting")])
    assert times == [1 << 42, -1]


def test_get_shows_a_replicated_dict(cli, node):
    """Its values are JSON."""
    raftkv.ReplicatedDict(node, "settings").update(colour="blue", sizes=[1, 2])
    assert cli("get", "settings").stdout == 'colour\t"blue"\nsizes\t[1,2]\n'


@pytest.mark.parametrize("place", [(), ("--registry",)])
def test_keys_are_put_listed_and_deleted(cli, place):
    """The registry takes the same commands, and a prefix is no pattern."""
    for key in ("a[*]2", "a[*]1", "a*"):
        cli("put", key, "v", "--nx", *place)
    cli("put", "a*", "w", "--nx", *place, code=4)
    cli("put", "b", "w", "--xx", *place, code=4)
    assert cli("ls", "a[*]", *place).stdout == "a[*]1\na[*]2\n"
    assert cli("get", "a*", "--prefix", *place).stdout == "a*\tv\n"
    assert cli("del", "-", "b", *place, stdin=cli("ls", *place).stdout).stdout == "3\n"
    cli("get", "a*", *place, code=4)
    cli("get", "a", "--prefix", *place, code=4)


@pytest.mark.parametrize(
    "line", ["put k v --registry --ex 5", "put k v --registry --db 1", "watch k --db 1", "watch k --keys --since 1"]
)
def test_an_option_that_cannot_apply_is_refused(cli, line):
    """Nothing is written."""
    cli(*line.split(), code=2)
    assert cli("ls", "--registry").stdout == ""


@pytest.mark.long
def test_scan_takes_large_pages(cli, monkeypatch):
    """Listing 1,500 keys takes 3 requests."""
    cli("import", "-", stdin=json.dumps(dict.fromkeys(range(1500), "v")))
    calls, run = [], Client.run
    monkeypatch.setattr(Client, "run", lambda self, command: calls.append(command) or run(self, command))
    assert (sorted(map(int, cli("scan").stdout.split())), len(calls)) == (list(range(1500)), 3)


def test_a_poll_reports_each_changed_key_once(target, node):
    """Keys that are unchanged, or outside the prefix, are not reported."""
    target.pipeline([("MSET", "a/same", 1, "a/gone", 1), ("HSET", "a/dict", "f", 1)])
    with raftkv.connect(node.url) as client:
        poller = KeyPoller(client, b"a/")
        for write in (("MSET", "a/new", 1, "b", 1), ("DEL", "a/gone"), ("HSET", "a/dict", "f", 2)):
            target.call(*write)
        assert poller.poll() == [(b"a/new", True), (b"a/gone", False), (b"a/dict", True)]
        assert poller.poll() == []


@pytest.mark.long
@pytest.mark.parametrize("options", [(), ("--keys",), ("--keys", "--json")])
def test_watch_shows_a_set_or_names_the_option_that_does(cli, target, options):
    """The note comes at once."""
    command = [sys.executable, "-m", "raftkv_cli", "watch", "foo", *options, "--server", target.address]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as watch:
        try:
            assert ("--keys" in watch.stderr.readline()) == (not options)
            place = () if options else ("--registry",)
            for write, words in ((("set", "foo", "bar"), ("put", "foo", "bar")), (("del", "foo"), ("delete", "foo"))):
                cli(*write, *place)
                line = watch.stdout.readline()
                assert all(word in line for word in words)
        finally:
            watch.kill()
