"""Invalid settings are refused before anything is opened, with a message that names the setting and the fix."""

from pathlib import Path
from typing import Any

import pytest

from raftkv.errors import InvalidSettings
from raftkv.node.router.interfaces import RouterSettings
from raftkv.raft.config import Config
from raftkv.server.clients.client_listener import ClientServer
from raftkv.server.config.settings import TICK_MS, Address, Limits, NodeSettings, Tuning, parse_cluster, user_fields

LOCAL = Address("127.0.0.1", 7001)
PUBLIC = Address("10.1.2.3", 7001)
EVERYWHERE = Address("0.0.0.0", 7001)  # noqa: S104 - nothing listens there


def _settings(**changes: Any) -> NodeSettings:
    given: dict[str, Any] = {
        "name": "n1",
        "data_dir": Path("data"),
        "client": LOCAL,
        "peer": Address("127.0.0.1", 7101),
        "cluster": {"n1": Address("127.0.0.1", 7101)},
    }
    return NodeSettings(**{**given, **changes})


@pytest.mark.parametrize(
    ("text", "address"),
    [
        ("127.0.0.1:7001", LOCAL),
        ("[::1]:80", Address("::1", 80)),
        ("db-1.example:65535", Address("db-1.example", 65535)),
    ],
)
def test_an_address_is_a_host_and_a_port(text: str, address: Address) -> None:
    """Addresses are read as they are written, IPv6 in brackets."""
    assert Address.parse(text, what="--client") == address
    assert str(address) == text


NO_ADDRESSES = (
    "",
    "7001",
    ":7001",
    "host:",
    "host:0",
    "host:65536",
    "host:-1",
    "host:7oo1",
    "::1:80",
    "host:٧",
    "a b:1",
    "h\n:1",
)
NO_HOSTS = ("[[a]]:1", "h\udcff:1", "h" * 254 + ":1", "a..b:1", ".a:1", "h" * 64 + ".a:1")


@pytest.mark.parametrize("text", [*NO_ADDRESSES, *NO_HOSTS, "h:" + "9" * 5000])
def test_invalid_address_is_refused_with_the_option_name(text: str) -> None:
    """The error names the option and shows what was given."""
    with pytest.raises(InvalidSettings, match="--client"):
        Address.parse(text, what="--client")


@pytest.mark.parametrize(
    ("text", "complaint"),
    [
        ("n1", "NAME=HOST:PORT"),
        ("n1=a:1,n1=b:2", "twice"),
        ("n1=a:1,n2=a:1", "same address"),
        ("n 1=a:1", "letters"),
        ("=a:1", "letters"),
        (",".join(f"n{i}=h:{i}" for i in range(1, 9)), "at most 7"),
    ],
)
def test_a_cluster_that_makes_no_sense_is_refused(text: str, complaint: str) -> None:
    """Each rule about the initial members has its own message."""
    with pytest.raises(InvalidSettings, match=complaint):
        parse_cluster(text)


def test_initial_members_come_by_name() -> None:
    """Spaces around the parts do not matter."""
    assert parse_cluster("n1=a:1, n2=b:2") == {"n1": Address("a", 1), "n2": Address("b", 2)}


@pytest.mark.parametrize("option", ["client", "peer", "admin"])
def test_without_a_secret_a_node_stays_on_loopback(option: str) -> None:
    """An address that other machines can reach needs a secret, or the word of the operator."""
    with pytest.raises(InvalidSettings, match="--insecure") as refusal:
        _settings(**{option: PUBLIC}, cluster=None)
    assert ("--secret-file" in str(refusal.value)) == (option == "peer"), "the secret protects no other port"
    assert _settings(**{option: PUBLIC}, cluster=None, insecure=True)
    assert _settings(**{option: PUBLIC}, cluster=None, secret=b"0123456789abcdef")


def test_which_client_ports_other_machines_can_reach() -> None:
    """An advertised address counts too, and a secret changes nothing."""
    assert not _settings().client_port_is_reachable
    assert not _settings(client=PUBLIC, private=True).client_port_is_reachable
    assert _settings(client=PUBLIC, secret=b"0123456789abcdef").client_port_is_reachable
    assert _settings(advertise_client=PUBLIC).client_port_is_reachable


def test_an_address_that_nobody_can_dial_needs_one_to_advertise() -> None:
    """Listening everywhere does not say where others find the node."""
    with pytest.raises(InvalidSettings, match="--advertise-client"):
        _settings(client=EVERYWHERE, insecure=True)
    told = _settings(client=EVERYWHERE, advertise_client=PUBLIC, insecure=True)
    assert told.client_address == PUBLIC


@pytest.mark.parametrize(
    ("changes", "complaint"),
    [
        ({"name": "n2"}, "--cluster does not list"),
        ({"name": "../n1"}, "--name"),
        ({"cluster": {"n1": Address("127.0.0.1", 1)}}, "--advertise-peer"),
        ({"peer": LOCAL, "cluster": None}, "--client and --peer are both 127.0.0.1:7001"),
        ({"admin": LOCAL}, "--client and --admin are both 127.0.0.1:7001"),
        ({"cluster_name": ""}, "--cluster-name"),
        ({"secret": b"short"}, "fewer than 16"),
        ({"log_format": "xml"}, "--log-format"),
        ({"log_level": "loud"}, "--log-level"),
    ],
)
def test_settings_that_contradict_each_other_are_refused(changes: dict[str, Any], complaint: str) -> None:
    """The message names the option at fault."""
    with pytest.raises(InvalidSettings, match=complaint):
        _settings(**changes)


def test_bounds_are_at_least_one() -> None:
    """A bound of zero would stop the node from doing anything."""
    with pytest.raises(InvalidSettings, match="max_connections"):
        Limits(max_connections=0)
    with pytest.raises(InvalidSettings, match="compact_bytes"):
        Tuning(compact_bytes=0)


def test_all_contradictions_name_the_source_of_each_setting() -> None:
    """One error has a line for each, and calls every setting as it is told to."""
    with pytest.raises(InvalidSettings) as refused:
        _settings(client=PUBLIC, admin=Address("10.1.2.3", 7201), name="n9", called=str.upper)
    lines = str(refused.value).splitlines()
    assert [line.split(" is ")[0] for line in lines] == ["NAME", "CLIENT", "ADMIN"]
    assert "CLUSTER does not list" in lines[0]


def test_settings_do_not_print_their_secret() -> None:
    assert "correct horse" not in repr(_settings(secret=b"correct horse battery"))


def test_every_election_timeout_that_users_may_set_suits_the_core() -> None:
    """From the least to the greatest the core takes it, with ten heartbeats in it or more, and never fewer than without the setting."""
    [about] = [one.about for one in user_fields(Tuning) if one.name == "election_timeout_ms"]
    assert about.minimum is not None
    assert about.maximum is not None
    for timeout_ms in range(about.minimum, about.maximum + 1, 10):
        tuning = Tuning(election_timeout_ms=timeout_ms)
        Config(
            election_ticks=tuning.election_ticks,
            heartbeat_ticks=tuning.heartbeat_ticks,
            lease_ticks=tuning.election_ticks * 4 // 5,
        )
        assert timeout_ms - TICK_MS < tuning.election_ticks * TICK_MS <= timeout_ms
        assert 10 * tuning.heartbeat_ticks <= tuning.election_ticks
        assert tuning.heartbeat_ticks <= Tuning().heartbeat_ticks
    assert (Tuning().election_ticks, Tuning().heartbeat_ticks) == (Config().election_ticks, Config().heartbeat_ticks)


def test_every_timeout_of_requests_that_users_may_set_suits_the_router() -> None:
    """A node renews the session of its writes when it was idle for long, and that must be longer than any of them may take."""
    [about] = [one.about for one in user_fields(Limits) if one.name == "request_timeout_ms"]
    assert about.minimum is not None
    assert about.maximum is not None
    for timeout_ms in (about.minimum, about.maximum):
        assert RouterSettings(timeout_ms=timeout_ms).timeout_ms == timeout_ms


def test_defaults_are_within_their_bounds() -> None:
    """Every default that is a number could also be given."""
    for owner in (Limits, Tuning):
        for one in user_fields(owner):
            assert one.about.minimum is not None
            assert one.about.maximum is not None
            default = getattr(owner(), one.name)
            assert default is None or one.about.minimum <= default <= one.about.maximum


def test_settings_that_no_request_fits_are_refused() -> None:
    """A bound too small for any request is named when the server is made."""
    with pytest.raises(InvalidSettings, match="max_bulk_bytes is 100"):
        ClientServer(Limits(max_request_bytes=100), lambda: 0, lambda: None)


def test_an_open_client_port_is_offered_a_password_before_insecure() -> None:
    with pytest.raises(InvalidSettings, match=r"--password-file.*--insecure"):
        _settings(client=PUBLIC, cluster=None)
