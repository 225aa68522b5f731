"""Certificates from a PKI with intermediate CAs, and files that change while a node runs."""

import time
from datetime import UTC, datetime, timedelta

import pytest
import structlog
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from structlog.testing import capture_logs

from raftkv.errors import InvalidSettings
from raftkv.net.loopback import Ports
from raftkv.server.config import reload
from raftkv.server.encryption.tls import NodeTls
from raftkv.tls.authority import Credentials
from raftkv_cli.polling import wait_until
from tests.tls.certificates import settings_for, write_certificates
from tests.tls.nodes import node_on


def signed(name, days, issuer=None):
    key, now = ec.generate_private_key(ec.SECP256R1()), datetime.now(UTC)
    subject = x509.Name.from_rfc4514_string(f"CN={name}")
    builder = x509.CertificateBuilder(
        issuer.certificate.subject if issuer else subject, subject, key.public_key(), x509.random_serial_number()
    )
    builder = builder.not_valid_before(now - timedelta(1)).not_valid_after(now + timedelta(days))
    builder = builder.add_extension(x509.BasicConstraints(name != "node", None), critical=True)
    return Credentials(builder.sign(issuer.key if issuer else key, hashes.SHA256()), key)


def load(directory, chain, bundle):
    for name, certificates in (("node.crt", chain), ("ca.crt", bundle)):
        (directory / name).write_bytes(b"".join(one.files("x")["x.crt"] for one in certificates))
    (directory / "node.key").write_bytes(chain[0].files("x")["x.key"])
    return tls_in(directory)


def tls_in(directory):
    return NodeTls(directory / "node.crt", directory / "node.key", directory / "ca.crt", hosts={})


def days_until(unix_s):
    return round((unix_s - time.time()) / 86_400)


@pytest.mark.parametrize(("root_days", "middle_days"), [(2, 900), (900, 2)])
def test_the_first_ca_of_the_chain_to_expire_counts(tmp_path, root_days, middle_days):
    """Whichever file holds it. The other CAs of the bundle do not count."""
    root, others = signed("root", root_days), [signed("retired", 1), signed("next", 3000)]
    middle = signed("middle", middle_days, root)
    node = signed("node", 365, middle)
    for chain, bundle in (([node, middle], [root]), ([node], [middle, root]), ([node, middle, root], [middle])):
        tls = load(tmp_path, chain, [*others, *bundle])
        assert (days_until(tls.expires_at), days_until(tls.ca_expires_at)) == (365, 2)


def test_an_intermediate_ca_is_trusted_without_its_root(tmp_path):
    """It does not admit the certificates of its siblings."""
    root = signed("root", 900)
    ours, theirs = signed("ours", 500, root), signed("theirs", 500, root)
    assert days_until(load(tmp_path, [signed("node", 365, ours)], [ours]).ca_expires_at) == 500
    with pytest.raises(InvalidSettings, match="fails verification"):
        load(tmp_path, [signed("node", 365, theirs), theirs, root], [ours])


@pytest.mark.long
def test_a_renewal_in_several_steps_is_loaded_once_it_is_whole(tmp_path):
    """Files that stay unusable are reported once, and the previous ones remain in use."""
    old, new = (write_certificates(tmp_path / str(days), days=days) for days in (60, 90))
    tls = tls_in(old)
    with capture_logs() as events:
        watcher = reload.TlsWatcher(tls, structlog.get_logger())
        for name, polls in (("node.crt", 1), ("node.key", 70), ("ca.crt", 5)):
            assert days_until(tls.expires_at) == 60
            (new / name).replace(old / name)
            for _ in range(polls):
                watcher.poll()
    assert [event["event"] for event in events] == ["tls_reload_failed", "tls_reloaded"]
    assert days_until(tls.expires_at) == 90


def test_a_running_node_follows_a_swapped_link(tmp_path, monkeypatch):
    """That is how Kubernetes updates a secret."""
    monkeypatch.setattr(reload, "_POLL_SECONDS", 0.02)
    for days in (60, 90):
        (tmp_path / f"to-{days}").symlink_to(write_certificates(tmp_path / str(days), days=days))
    with node_on(Ports.free(1), **settings_for(tmp_path / "to-60")) as node:
        (tmp_path / "to-90").replace(tmp_path / "to-60")
        wait_until("the reload", lambda: days_until(node._settings.tls.expires_at) == 90, 30)
