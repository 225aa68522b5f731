"""Parsing and validation of client URLs."""

from pathlib import Path

import pytest

from raftkv.client.url import Address, Settings, check_timeout, in_url, parse_url, socket_url
from raftkv.errors import InvalidSettings


def test_a_url_names_nodes_and_settings() -> None:
    """Several nodes, default port, IPv6, options, credentials; both schemes mean the same."""
    settings = parse_url("raftkv://h1:7101,h2,[::1]:7103,[fe80::2]?timeout=2.5&max_connections=4")
    assert settings == Settings(
        addresses=(Address("h1", 7101), Address("h2", 7001), Address("::1", 7103), Address("fe80::2", 7001)),
        timeout_s=2.5,
        max_connections=4,
    )
    assert parse_url("redis://h1:7101/0").addresses == parse_url("raftkv://h1:7101/").addresses
    bracketed = parse_url("raftkv://u:p[1]@[fe80::2%eth0]:7101")
    assert (bracketed.addresses, bracketed.password) == ((Address("fe80::2%eth0", 7101),), "p[1]")
    zones = parse_url("raftkv://[fe80::2%25eth0]:7101,[fe80::2%25]:7101").addresses
    assert [address.host for address in zones] == ["fe80::2%eth0", "fe80::2%25"]
    with_password = parse_url("redis://user:p%40ss@h1")
    assert (with_password.username, with_password.password) == ("user", "p@ss")
    assert parse_url("redis://:secret@h1").username == "default"
    assert parse_url("redis://h1").password is None
    assert parse_url("raftkv://h1").discover
    assert not parse_url("raftkv://h1?discover=no").discover


def test_a_url_names_a_unix_socket() -> None:
    path = Path("/srv/a, b@c?[d]%41/\udcff/socket")
    settings = parse_url(socket_url(path).replace("://", "://user:secret@") + "?db=2")
    assert (settings.addresses, settings.password, settings.db) == ((Address(str(path), 0),), "secret", 2)
    assert parse_url(f"raftkv://{in_url(str(path))},h1/2").addresses == (*settings.addresses, Address("h1", 7001))


@pytest.mark.parametrize(
    "url", ["raftkv+unix://data/socket", "raftkv+unix:///", "raftkv+unix:///a%00", "raftkv+unix:///a?tls_ca=ca"]
)
def test_a_socket_needs_an_absolute_path_and_no_tls(url: str) -> None:
    with pytest.raises(InvalidSettings):
        parse_url(url)


def test_an_argument_takes_the_place_of_what_the_url_says() -> None:
    """A program decides over its configuration."""
    settings = parse_url("raftkv://h?timeout=9&max_connections=9", timeout_s=1, max_connections=2)
    assert (settings.timeout_s, settings.max_connections) == (1, 2)


@pytest.mark.parametrize(
    ("url", "message"),
    [
        ("http://h1", "must begin with raftkv://"),
        ("h1:7001", "must begin with"),
        ("raftkv://", "names no node"),
        ("raftkv://h1:0", "port must be"),
        ("raftkv://h1:70000", "port must be"),
        ("raftkv://h1:x", "port must be"),
        ("raftkv://h1:" + "9" * 5000, "port must be"),
        ("raftkv://:7001", "has no host"),
        ("raftkv://[h1]:7001", "an IPv6 address in brackets"),
        ("raftkv://h1,[1:2]:7001", "an IPv6 address in brackets"),
        ("raftkv://h1..example:7001", "host name is invalid"),
        ("raftkv://" + "h" * 64, "host name is invalid"),
        ("raftkv://h1/16", "from 0 to 15"),
        ("raftkv://h1?timeout=soon", "must be a number"),
        ("raftkv://h1?timeout=0", "more than 0"),
        ("raftkv://h1?timeout=nan", "more than 0"),
        ("raftkv://h1?max_connections=0", "at least 1"),
        ("raftkv://h1?max_connections=1.5", "must be a number"),
        ("raftkv://h1?tmeout=1", "the option 'tmeout'"),
        ("raftkv://h1?discover=maybe", "must be yes or no"),
        ("raftkv://[::1", "in brackets"),
        ("raftkv://::1", "in brackets"),
        ("raftkv://[::1]x:7001", "in brackets"),
        ("raftkv://h 1", "write host:port"),
        ("raftkv:h1", "names no node"),
        ("raftkv://h1#x", "after #"),
        ("raftkv://u:p@h1,u:p@h2", "credentials in two places"),
    ],
)
def test_a_url_that_cannot_be_used_is_refused(url: str, message: str) -> None:
    """The error says what is wrong with it, before anything is connected."""
    with pytest.raises(InvalidSettings, match=message):
        parse_url(url)


@pytest.mark.parametrize(
    "url",
    [
        "raftkv://user:secret@[::1",
        "raftkv://:secret]@h1:x",
        "raftkv://user:secret@h1\uff03",
        "raftkv://user:pass/secret@h1",
        "raftkv://user:secret/pass@h1",
        "raftkv://user:pass?secret@h1",
        "raftkv://user:pass#secret@h1",
        "raftkv://user:secret@h1:x",
        "raftkv://user:secret@h1,user:secret@h2",
        ":secret@h1:7001",
        "http://user:secret@h1",
    ],
)
def test_an_error_shows_no_password(url: str) -> None:
    """It ends on terminals and in logs, whatever is wrong with the URL, a character of the password that should be quoted included."""
    with pytest.raises(InvalidSettings) as refused:
        parse_url(url)
    assert "secret" not in str(refused.value)


def test_a_call_has_a_time() -> None:
    """No call may take no time, or for ever."""
    assert check_timeout(0.5) == 0.5
    for timeout_s in (0, -1, float("inf")):
        with pytest.raises(InvalidSettings):
            check_timeout(timeout_s)


def test_an_address_is_shown_as_it_is_written() -> None:
    """IPv6 addresses are in brackets."""
    assert [str(address) for address in (Address("h", 1), Address("::1", 2))] == ["h:1", "[::1]:2"]
