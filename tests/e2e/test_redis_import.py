"""`raftkv import redis` from a real server: the redis-server that comes first in PATH, which may also be Valkey."""

import json

import pytest
from click.testing import CliRunner

import raftkv
from raftkv.admin.redis_import.keys import COLLECTIONS
from raftkv.admin.redis_import.page_sizes import PageSize
from raftkv.admin.redis_import.source import parse_source_url
from raftkv.errors import InvalidSettings
from raftkv_cli.devcluster.processes import HOST, Ports
from raftkv_cli.main import main
from tests.e2e.redis_data import contents, fill, running_redis
from tests.tls.certificates import write_certificates


@pytest.fixture
def source(tmp_path):
    with running_redis(tmp_path) as connection:
        yield connection


@pytest.fixture
def target(cluster):
    with cluster.connect(cluster.wait_for_leader()) as connection:
        connection.call("FLUSHALL")  # waiting for the leader writes a key
        yield connection


def run_import(url, address, *options):
    return CliRunner().invoke(main, ["import", "redis", url, "--server", address, *map(str, options)])


@pytest.mark.long
@pytest.mark.harmless
@pytest.mark.parametrize(
    ("count", "forbidden"),
    [(12, ()), (12, ("-dump", "-info", "-watch")), pytest.param(2500, (), marks=pytest.mark.exhaustive)],
    ids=["whole", "without-dump", "large"],
)
def test_every_type_is_copied_exactly(source, target, count, forbidden):
    """With databases, TTLs, groups, and pending entries that have left their stream. The source stays as it was."""
    fill(source, count)
    expected = contents(source)
    source.call("ACL", "SETUSER", "reader", "on", ">p@ss", "~*", "+@all", "-@write", *forbidden)
    result = run_import(f"redis://reader:p%40ss@{source.address}", target.address)
    assert (result.exit_code, result.stdout) == (0, f"copied {len(expected)} keys\n")
    assert len(result.stderr.splitlines()) == len(forbidden)
    assert contents(target) == expected == contents(source)


@pytest.mark.long
@pytest.mark.harmless
def test_keys_that_cannot_be_copied_are_reported(source, target):
    """The other keys are copied, no partial key remains, and a key's name cannot control the terminal."""
    source.pipeline([
        ("SET", "fine", 1), ("SET", "taken", "new"), ("SADD", "\x1b[2J", "a", b"x" * 1_100_000),
        ("SELECT", 20), ("SET", "far", 1),
    ])  # fmt: skip
    target.call("SET", "taken", "old")
    result = run_import(source.address, target.address, "--json")
    summary = json.loads(result.stdout)
    assert (result.exit_code, summary["copied"], summary["failed"]) == (1, 1, 3)
    places = {(problem["database"], problem["key"]) for problem in summary["problems"]}
    assert places == {(0, "taken"), (0, "\\x1b[2J"), (20, None)}
    assert len(result.stderr.splitlines()) == 3
    assert "\x1b" not in result.output
    assert contents(target) == {(0, b"fine"): (b"1", -1), (0, b"taken"): (b"old", -1)}
    assert run_import(f"{source.address}/20", target.address, "--db", 3).exit_code == 0
    run_import(f"{source.address}/0", target.address, "--replace")
    assert contents(target).items() >= {((3, b"far"), (b"1", -1)), ((0, b"taken"), (b"new", -1))}


@pytest.mark.long
@pytest.mark.harmless
@pytest.mark.parametrize(("changes", "is_exact"), [(1, True), (3, False)])
def test_a_list_that_changes_is_read_again(source, target, monkeypatch, changes, is_exact):
    """A pop moves all positions, so pages would skip an element. A list that never rests is reported."""
    source.call("RPUSH", "list", *range(1100))
    lists, pops = COLLECTIONS[b"list"], [("LPOP", "list")] * changes

    def popping(*arguments):
        requests = lists.requests(*arguments)
        yield next(requests)
        if pops:
            source.call(*pops.pop())
        yield from requests

    monkeypatch.setitem(COLLECTIONS, b"list", lists._replace(requests=popping))
    assert ('key "list"' in run_import(source.address, target.address).stderr) is not is_exact
    assert (contents(target) == contents(source)) is is_exact


@pytest.mark.exhaustive
def test_both_sides_may_need_tls_and_a_password(tmp_path):
    """A wrong password fails without being shown."""
    files, ports = write_certificates(tmp_path), Ports.free(2)
    (tmp_path / "source-password").write_text("\ufeffsource secret\r\n")
    (tmp_path / "password").write_text("a long cluster password\n")
    tls = f"--tls-port {ports.client[1]} --tls-cert-file node.crt --tls-key-file node.key --tls-ca-cert-file ca.crt"
    address, url = f"{HOST}:{ports.client[0]}", f"rediss://{HOST}:{ports.client[1]}"
    options = [
        "--source-tls-ca", files / "ca.crt", "--source-tls-cert", files / "client.crt",
        "--source-tls-key", files / "client.key", "--tls-ca", files / "ca.crt", "--password-file", files / "password",
    ]  # fmt: skip
    with (
        running_redis(tmp_path, *tls.split(), "--requirepass", "source secret") as source,
        raftkv.Node(
            tmp_path / "data", client=address, peer=f"{HOST}:{ports.peer[0]}", password="a long cluster password",
            tls_ca=files / "ca.crt", tls_cert=files / "node.crt", tls_key=files / "node.key",
        ),
    ):  # fmt: skip
        source.pipeline([("AUTH", "source secret"), ("SET", "k", "v")])
        refused = run_import(url.replace("//", "//:hunter2@"), address, *options)
        assert refused.exit_code == 1
        assert "WRONGPASS" in refused.output
        assert "hunter2" not in refused.output
        result = run_import(url, address, *options, "--source-password-file", tmp_path / "source-password")
        assert (result.exit_code, result.output) == (0, "copied 1 key\n")


@pytest.mark.parametrize(
    ("url", "address", "database", "password"),
    [
        ("redis://cache", "cache:6379", None, None),
        ("cache:7000/0", "cache:7000", 0, None),
        ("VALKEY://:p%2F@[::1]/40", "[::1]:6379", 40, "p/"),
        ("redis://cache/?db=2", "cache:6379", 2, None),
    ],
)
def test_a_source_url_has_the_defaults_of_redis(url, address, database, password):
    """The port is 6379, and any database can be named."""
    settings, found = parse_source_url(url, None, None, [None] * 3)
    assert (str(settings.addresses[0]), found, settings.password) == (address, database, password)


@pytest.mark.parametrize("url", ["", "http://:hunter2@h", "redis://a,b", "redis://h/x", "redis://:hunter2/@h", "h:0"])
def test_a_malformed_source_url_is_refused(url):
    """The message does not show the password."""
    with pytest.raises(InvalidSettings) as raised:
        parse_source_url(url, None, None, [None] * 3)
    assert "hunter2" not in str(raised.value)


def test_pages_adapt_to_the_size_of_the_elements():
    """Small elements come 1,000 at a time, and large ones singly."""
    size = PageSize()
    for element_bytes, count in ((10, 1000), (100_000, 10), (5_000_000, 1)):
        for _ in range(12):
            size.adjust(size.count * element_bytes)
        assert size.count == count
