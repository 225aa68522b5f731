"""The host `*` stands for all IPv4 and IPv6 addresses. No test here listens at it."""

import asyncio

import pytest
from click.testing import CliRunner

from raftkv.server.network import sockets
from raftkv_cli.main import main


@pytest.mark.parametrize(("has_ipv6", "expected"), [(True, ["0.0.0.0", "::"]), (False, ["0.0.0.0"])])  # noqa: S104
def test_a_node_listens_in_each_family_that_the_machine_has(monkeypatch, has_ipv6, expected):
    """The same settings then work in IPv4 and IPv6 pods, also where the kernel lacks IPv6."""
    monkeypatch.setattr(sockets, "_is_own", lambda host: has_ipv6 or ":" not in host)
    assert asyncio.run(sockets.own_addresses("*")) == expected


def test_it_is_never_advertised(tmp_path):
    """No other machine could dial it."""
    options = ["--name=n1", f"--data-dir={tmp_path}", "--client=*:7001", "--peer=127.0.0.1:7101", "--insecure"]
    checked = CliRunner().invoke(main, ["config", "check", *options, "--cluster=n1=127.0.0.1:7101"])
    assert checked.exit_code != 0
    assert "--advertise-client" in checked.output
