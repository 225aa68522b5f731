"""Passwords, access rules and TLS apply to the file system as to any client."""

from urllib.parse import quote

import pytest

import raftkv
from tests.fs.conftest import noise
from tests.fs.writers import FILES, Killed, kill, pickled, write_all
from tests.objects.conftest import node_at

PASSWORD = "p@ss/word:1"
WRITER = ("~raftfs:*", "+@all", "-@admin", "-@dangerous")
READER = ("%R~raftfs:*", "+@all", "-@admin", "-@dangerous")


def login(client, url, name, rules):
    import fsspec

    client.execute("ACL", "SETUSER", name, "reset", "on", f">{PASSWORD}", *rules)
    fs, path = fsspec.url_to_fs(url.replace("//", f"//{name}:{quote(PASSWORD, safe='')}@") + "/d")
    assert path == "/d"
    return fs


def test_one_key_rule_grants_everything(client, url, short_steps):
    """That includes the journal and the lock. The password reaches other processes, but no URL that is shown."""
    fs = login(client, url, "writer", WRITER)
    client.set("raftfs:gate", "")
    write_all(fs)
    fs.pipe("/large", noise(2 << 20))
    fs.checkpoint("/", "v1")
    assert pickled(fs).cat("/d", recursive=True) == pickled(fs.at("v1")).cat("/d", recursive=True) == FILES
    assert pickled(fs.at("v1"))._store.client.execute("ACL", "WHOAMI") == b"writer"
    assert "word" not in fs.unstrip_protocol("/d") + fs.to_json(include_password=False)


@pytest.mark.long
@pytest.mark.parametrize("rules", [READER, ("~raftfs:*", "+@read"), ("%R~raftfs:*", "+@read", "+@connection")])
def test_a_reader_needs_no_right_to_write(fs, client, url, short_steps, monkeypatch, rules):
    """It cannot complete the commit of a dead writer, and says so."""
    fs.pipe("/f", b"data")
    reader = login(client, url, "reader", rules)
    assert (reader.find("/"), reader.open("/f").read()) == (["/f"], b"data")
    with pytest.raises(raftkv.ReplyError, match="NOPERM"):
        reader.pipe("/f", b"other")
    with monkeypatch.context() as patch:
        patch.setattr("raftkv.fs.journal._complete", lambda store: kill())
        with pytest.raises(Killed):
            write_all(fs)
    monkeypatch.setattr("raftkv.fs.store.Store.timeout_s", 0)
    with pytest.raises(raftkv.Busy, match="a user who may write"):
        reader.ls("/")
    assert fs.exists("/d")
    assert reader.cat("/d", recursive=True) == FILES


@pytest.mark.exhaustive
def test_tls_is_chosen_by_the_url_or_by_its_options(node, tmp_path):
    """Both forms survive pickling, and so does a client."""
    import fsspec

    from tests.tls.certificates import settings_for, write_certificates

    with node_at(None, **settings_for(write_certificates(tmp_path))) as secure:
        address, options = secure.url.partition("//")[2].partition("?")[0], {"tls_ca": str(tmp_path / "ca.crt")}
        with fsspec.open(f"raftfs://{address}/f", "wb", **options) as file:
            file.write(b"data")
        with raftkv.connect(f"raftkvs://{address}", **options) as client:
            by_url = fsspec.filesystem("raftfs", url=f"rediss://{address}?tls_ca={options['tls_ca']}")
            for fs in (file.fs, by_url, raftkv.fs.FileSystem(client), raftkv.fs.FileSystem(secure)):
                assert pickled(fs).cat("/f") == b"data"
