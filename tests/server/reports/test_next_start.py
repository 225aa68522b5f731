"""A running node reports what would fail its next start, and its secret can be rotated one node at a time."""

import socket

import click
import pytest
import structlog

from raftkv.server.config.settings import Address
from raftkv.server.reports import next_start
from raftkv.server.reports.next_start import NextStart
from raftkv_cli.commands.node import node, settings_from
from raftkv_cli.main import main
from tests.embedded.sites import SECRET, eventually, serves, site_at
from tests.tls.certificates import write_certificates

NEW = b"the next secret of the cluster"


@pytest.fixture
def site(tmp_path, own_logging):
    with site_at(tmp_path) as made:
        yield made


def rehearsal(site, *peers):
    """Return the settings of a node n2, and a function that returns the problems of its next start."""
    site.node("n2").start().close()
    (site.root / "secret").write_bytes(SECRET)
    (site.root / "password").write_text("a password")
    (site.root / "node.toml").write_text('secret_file = "secret"\npassword_file = "password"\n')
    words = ["--config", site.root / "node.toml", "--name", "n2", "--data-dir", site.root / "n2"]
    words += ["--client", site.peers["n3"], "--peer", site.peers["n2"]]
    with node.make_context("node", list(map(str, words)), click.Context(main)) as ctx:
        settings = settings_from(ctx)
    addresses = {name: Address.parse(site.peers[name], what=name) for name in peers}
    watcher = NextStart(settings, lambda: addresses, structlog.get_logger())

    def problems():
        for _ in range(3):
            watcher.poll()
        return "\n".join(watcher.problems)

    assert not problems()
    return settings, problems


@pytest.mark.long
@pytest.mark.parametrize(
    ("file", "text", "problem"),
    [
        ("secret", "short", "fewer than 16"),
        ("password", None, "cannot be read"),
        ("node.toml", "quota = 1", "quota"),
        ("node.toml", "[", "not TOML"),
        ("node.toml", 'admin = "127.0.0.1:{}"', "in use"),
    ],
)
def test_a_broken_file_is_reported_until_it_is_corrected(site, file, text, problem):
    """Nothing of it is applied."""
    settings, problems = rehearsal(site)
    path = site.root / file
    before = path.read_bytes()
    with socket.create_server(("127.0.0.1", 0)) as taken:
        path.unlink() if text is None else path.write_text(text.format(taken.getsockname()[1]))
        assert problem in problems()
    assert not settings.other_secrets()
    path.write_bytes(before)
    assert not problems()


def test_unchanged_settings_are_not_read_again(site, monkeypatch):
    settings, problems = rehearsal(site)
    monkeypatch.setattr(settings.source, "read", lambda: pytest.fail("the settings were read"))
    assert not any(problems() for _ in range(50))


def test_a_missing_data_directory_is_reported(site):
    """The node could start, but without its data."""
    _, problems = rehearsal(site)
    (site.root / "n2").rename(site.root / "moved")
    (site.root / "node.toml").write_text(f'join = "{site.peers["n1"]}"')
    assert "does not hold the data" in problems()


@pytest.mark.long
def test_a_new_secret_is_accepted_and_tried_on_the_peers(site):
    """It is a problem until they have it too."""
    peer = site.node().start()
    settings, problems = rehearsal(site, "n1")
    (site.root / "secret").write_bytes(NEW)
    assert "do not work with n1" in problems()
    assert (settings.secret, settings.other_secrets()) == (SECRET, [NEW])
    peer._settings.reloaded_secrets.append(NEW)
    assert not problems()


@pytest.mark.long
@pytest.mark.parametrize("own", [{"secret": NEW}, {"secret": b"x" * 16, "second_secret": SECRET}])
def test_nodes_need_only_one_secret_in_common(site, own):
    """Each dials the other."""
    site.node(second_secret=NEW, grows=True).start()
    assert serves(site.node("n2", join=site.peers["n1"], standby=True, **own).start())


@pytest.mark.long
def test_a_damaged_certificate_shows_in_the_status_and_the_metrics(site, monkeypatch):
    """The node keeps running on the previous one."""
    monkeypatch.setattr(next_start, "POLL_SECONDS", 0.05)
    write_certificates(site.root)
    files = {"tls_cert": site.root / "node.crt", "tls_key": site.root / "node.key", "tls_ca": site.root / "ca.crt"}
    running = site.node(**files).start()
    files["tls_cert"].write_text("damaged")
    eventually(lambda: running.status().report.start_problems)
    io = running._run._server._io
    assert b"\nraftkv_next_start_problems 1" in io.reporter.metrics(io.node.router.counts())
