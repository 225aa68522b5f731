"""A command that fails suggests `raftkv status` only if that could connect."""

import pytest

from raftkv.admin.cluster import Admin
from raftkv.errors import Unavailable
from raftkv.net.loopback import HOST, Ports
from raftkv_cli.config import server_option
from tests.tls.certificates import settings_for, write_certificates
from tests.tls.nodes import node_on
from tests.waiting import DEADLINE_SECONDS


def has_hint(servers, message):
    with pytest.raises(Unavailable) as raised, server_option.with_hint(Admin(servers)):
        raise Unavailable(message)
    return str(raised.value) != message


@pytest.mark.long
def test_the_hint_depends_on_the_connection_and_not_on_the_message(tmp_path, monkeypatch):
    monkeypatch.setattr(server_option, "_PROBE_S", DEADLINE_SECONDS)
    certs, ports = write_certificates(tmp_path), Ports.free(1)
    address = f"{HOST}:{ports.client[0]}"
    trusting = f"raftkvs://{address}?tls_ca={certs / 'ca.crt'}"
    with node_on(ports, **settings_for(certs)):
        assert not has_hint(address, "refused")
        assert not has_hint(f"raftkvs://{address}", "refused")
        assert has_hint(trusting, "the node TLS-2 is unreachable")
    assert has_hint(trusting, "the node TLS-2 is unreachable")
