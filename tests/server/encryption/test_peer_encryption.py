"""Nodes that share a secret encrypt what they send, and nothing but the key opens such a connection."""

import asyncio
import os
import ssl
import subprocess
import sys
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import pytest
import truststore

from raftkv.admin.peer_ports import PeerPorts
from raftkv.codec.frames import FrameSender
from raftkv.codec.group_messages import Relay
from raftkv.codec.handshake import KIND_MESSAGE
from raftkv.codec.operator_requests import Describe, Done
from raftkv.codec.peer_messages import Publish, SnapshotChunk, encode_message, stream_of
from raftkv.errors import InvalidRequest, InvalidSettings
from raftkv.objects.syncobj import SyncObj, SyncObjConf, member
from raftkv.server.config import settings
from raftkv.server.config.settings import Address, NodeSettings
from raftkv.server.encryption import peer_encryption
from raftkv.server.encryption.peer_encryption import EncryptedStream
from raftkv.server.encryption.tls import NodeTls
from raftkv.server.peers.group_links import GroupLinks
from tests.server.peers.peer_doubles import SECRET, Node, Proxy, Stranger, chunk, close, facts
from tests.tls.certificates import settings_for, write_certificates

VALUE = b"a value that must stay hidden"
LOCAL, REMOTE = Address("127.0.0.1", 7101), Address("192.0.2.1", 7101)


@asynccontextmanager
async def relayed(secret=SECRET, tls=None):
    """Yield two connected nodes, and a proxy through which the first sends."""
    one, two = Node(facts("n1"), secret), Node(facts("n2"), secret)
    one.network.tls = two.network.tls = tls
    proxy = Proxy(await two.listen())
    try:
        two.network.set_peers({"n1": await one.listen()})
        one.network.set_peers({"n2": await proxy.start()})
        await one.up("n2")
        await two.up("n1")
        yield one, two, proxy
    finally:
        await close(one, two)
        await proxy.close()


async def is_shown(secret=SECRET):
    async with relayed(secret) as (one, two, proxy):
        sent = [Publish(b"news", VALUE), SnapshotChunk("snapshot", 0, 0, VALUE * 10_000)]
        assert all(one.network.send("n2", message) for message in sent)
        await two.journal.wait(lambda _: two.values == sent, "both messages")
        assert bool(one.network.plain) == bool(two.network.plain) == (VALUE in proxy.seen)
        return VALUE in proxy.seen


@pytest.mark.parametrize("secret", [SECRET, b""])
def test_messages_and_snapshots_are_readable_only_without_a_secret(run, secret):
    async def main():
        assert await is_shown(secret) == (not secret)

    run(main())


def test_the_key_works_in_a_program_that_injects_truststore():
    truststore.inject_into_ssl()
    try:
        assert peer_encryption.can_encrypt.__wrapped__()
        assert not asyncio.run(is_shown())
    finally:
        truststore.extract_from_ssl()


def test_a_link_between_groups_is_encrypted(run):
    async def main():
        async with relayed() as (one, two, proxy):
            relay, received = Relay(b"family", "home", b"news", VALUE), asyncio.Queue()
            two.on_group_message = received.put_nowait
            links = GroupLinks(one.network, lambda address: None)
            assert links.send(str(proxy.address), relay)
            assert await received.get() == relay
            await links.close()
            assert VALUE not in proxy.seen

    run(main())


def test_an_operators_request_is_encrypted(run):
    async def refuse(request):
        raise InvalidRequest(VALUE.decode())

    async def main():
        async with relayed() as (_, two, proxy):
            two.network.operator.register(Describe, refuse)
            with pytest.raises(InvalidRequest, match=VALUE.decode()):
                await PeerPorts({"n2": proxy.address}, SECRET, None).ask("n2", Describe(), Done)
            assert VALUE not in proxy.seen

    run(main())


def test_a_connection_with_certificates_is_not_encrypted_twice(run, tmp_path):
    files = settings_for(write_certificates(tmp_path))
    tls = NodeTls(files["tls_cert"], files["tls_key"], files["tls_ca"], hosts={}, optional=True)

    async def main():
        async with relayed(tls=tls) as (one, _, _):
            assert not one.network.connected("n2").encrypts
            assert not one.network.plain

    run(main())


def test_a_peer_that_does_not_offer_encryption_is_served_and_reported(run):
    async def main():
        node = Node(facts("n1"))
        earlier = await Stranger.dial(await node.listen())
        assert await earlier.shake(facts("n2"), "n1") is None
        earlier.send(chunk(1))
        await node.journal.wait(lambda _: node.values == [chunk(1)], "the value")
        assert [hello.node for hello in node.network.plain.values()] == ["n2"]
        await close(node)
        await earlier.closed()
        assert not node.network.plain

    run(main())


@pytest.mark.parametrize("is_with_the_proof", [True, False])
def test_plain_bytes_after_the_proof_are_never_delivered(run, is_with_the_proof):
    sender = FrameSender()
    sender.queue(KIND_MESSAGE, stream_of(chunk(1)), encode_message(chunk(1)))
    frame = sender.take(1000)

    async def main():
        node = Node(facts("n1"))
        stranger = await Stranger.dial(await node.listen())
        handshake = stranger.handshake(facts("n2"), "n1")
        stranger.writer.write(handshake.begin(encrypts=True))
        stranger.writer.write(handshake.receive(await stranger.payload()) + frame * is_with_the_proof)
        if not is_with_the_proof:
            await stranger.payload()
            stranger.writer.write(frame)
        with suppress(ConnectionError):
            await stranger.closed()
        stranger.writer.close()
        assert node.values == []
        await close(node)

    run(main())


def test_a_changed_bit_ends_the_connection(run):
    async def main():
        async with relayed() as (one, two, proxy):
            proxy.change = lambda data: data[:-1] + bytes([data[-1] ^ 1])
            one.network.send("n2", chunk(1))
            await two.refusal("TLS")
            assert two.values == []

    run(main())


class Wire:
    """A transport in memory, and the application above an `EncryptedStream`."""

    def __init__(self):
        self.sent, self.is_ready, self.is_aborted = b"", False, False

    def set_protocol(self, protocol):
        pass

    def write(self, data):
        self.sent += data

    def abort(self):
        self.is_aborted = True

    def is_closing(self):
        return self.is_aborted


def opens_with(other, *, is_dialer):
    """Return whether a stream with a key opens, if the other side has the context `other`."""
    wire, there, back = Wire(), ssl.MemoryBIO(), ssl.MemoryBIO()
    stream = EncryptedStream(wire, wire, b"k" * 32, lambda: setattr(wire, "is_ready", True), is_dialer=is_dialer)
    peer = other.wrap_bio(there, back, server_side=is_dialer)
    for _ in range(3):
        there.write(wire.sent)
        wire.sent = b""
        with suppress(ssl.SSLError):
            peer.do_handshake()
        if back.pending and not wire.is_aborted:
            stream.data_received(back.read())
    assert wire.is_ready != wire.is_aborted
    return wire.is_ready


@pytest.mark.parametrize("is_dialer", [True, False])
@pytest.mark.parametrize(("key", "opens"), [(b"k" * 32, True), (b"x" * 32, False)])
def test_only_the_same_key_opens_a_stream(is_dialer, key, opens):
    assert opens_with(peer_encryption._context(key, is_dialer=not is_dialer), is_dialer=is_dialer) == opens


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
@pytest.mark.parametrize("is_careless", [False, True])
@pytest.mark.parametrize("is_dialer", [True, False])
def test_a_certificate_does_not_replace_the_key(tmp_path, monkeypatch, is_dialer, is_careless, version):
    """OpenSSL alone would let a dialer that verifies nothing, or an acceptor with a certificate, go on without the key."""
    files, make = settings_for(write_certificates(tmp_path)), peer_encryption._context
    monkeypatch.setenv("SSL_CERT_FILE", str(files["tls_ca"]))

    def careless(context):
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        context.load_cert_chain(files["tls_cert"], files["tls_key"])
        return context

    if is_careless:
        monkeypatch.setattr(peer_encryption, "_context", lambda key, **side: careless(make(key, **side)))
    other = careless(ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if is_dialer else ssl.PROTOCOL_TLS_CLIENT))
    other.maximum_version = version
    assert not opens_with(other, is_dialer=is_dialer)


@pytest.mark.long
def test_a_policy_with_only_sha_384_rules_the_key_out(tmp_path):
    policy = tmp_path / "openssl.cnf"
    policy.write_text(
        "openssl_conf = a\n[a]\nssl_conf = b\n[b]\nsystem_default = c\n[c]\nCiphersuites = TLS_AES_256_GCM_SHA384\n"
    )
    program = "from raftkv.server.encryption.peer_encryption import can_encrypt; print(can_encrypt())"
    printed = subprocess.check_output([sys.executable, "-c", program], env=os.environ | {"OPENSSL_CONF": str(policy)})
    assert printed == b"False\n"


@pytest.fixture
def without_keys(monkeypatch):
    for module in (settings, member, sys.modules[PeerPorts.__module__]):
        monkeypatch.setattr(module, "can_encrypt", lambda: False)


def node_settings(**changes):
    given = {"peer": LOCAL, "cluster": {"n1": changes.get("advertise_peer") or changes.get("peer", LOCAL)}} | changes
    return NodeSettings(name="n1", data_dir=Path("data"), client=Address("127.0.0.1", 7001), secret=SECRET, **given)


@pytest.mark.usefixtures("without_keys")
@pytest.mark.parametrize("setting", ["peer", "advertise_peer"])
def test_a_node_that_cannot_use_the_key_needs_certificates_or_insecure_for_other_machines(setting, tmp_path):
    with pytest.raises(InvalidSettings, match="OpenSSL"):
        node_settings(**{setting: REMOTE})
    assert node_settings(**{setting: REMOTE}, insecure=True)
    assert node_settings(**{setting: REMOTE}, **settings_for(write_certificates(tmp_path, [REMOTE.host])))
    assert node_settings()


@pytest.mark.usefixtures("without_keys")
def test_a_command_that_cannot_use_the_key_refuses_other_machines():
    ports = PeerPorts({"n1": LOCAL}, SECRET, None)
    with pytest.raises(InvalidSettings, match="OpenSSL"):
        ports.at({"n1": LOCAL, "n2": REMOTE})


@pytest.mark.long
@pytest.mark.usefixtures("without_keys")
def test_a_syncobj_that_cannot_use_the_key_refuses_other_machines(monkeypatch):
    monkeypatch.setattr(member.Member, "start", lambda self: pytest.fail("the node must not start"))
    with pytest.raises(InvalidSettings, match="OpenSSL"):
        SyncObj(str(LOCAL), [str(REMOTE)], SyncObjConf(password="a long enough password"))
