"""Fuzzes the reader of OpenSSH's known_hosts files."""

from raftkv.backup.stores.known_hosts import KnownHost
from tests.fuzz.checks import expect
from tests.fuzz.target import Target


def run(data: bytes) -> None:
    """Check that no content raises, or hides the lines that follow it."""
    known = KnownHost("nas")
    known.read(data + b"\nnas ssh-ed25519 bmV3\n@revoked * ssh-ed25519 b2xk")
    expect(b"new" in known.keys and known.contradicts(b"old"), "a line hides later ones")


def seeds() -> list[bytes]:
    """Return each kind of line."""
    return [
        b"# comment\nnas,[nas]:2222,n?s*,!other ssh-rsa a2V5 comment\n|1|c2FsdA==|aGFzaA== ssh-ed25519 a2V5",
        b"@revoked * ssh-rsa a2V5\r\n@cert-authority *.example.com\tssh-ed25519 a2V5",
    ]


TARGET = Target("known_hosts", run, seeds)
