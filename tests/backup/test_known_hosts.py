"""Which lines of a known_hosts file apply to a host."""

import shutil
import subprocess
from base64 import b64decode

import pytest

from raftkv.backup import known_hosts

KEY = "AAAAC3NzaC1lZDI1NTE5AAAAI" + "A" * 43
LINES = [
    ("nas", 22, True),
    ("  other,NAS\t", 22, True),
    ("n?s*", 22, True),
    ("[nas]:2222", 2222, True),
    ("[n*]:*", 2222, True),
    ("nas", 2222, False),
    ("nas2", 22, False),
    ("[mn]as", 22, False),
    ("*,!nas", 22, False),
    ("#other,nas", 22, False),
    ("|1|damaged", 22, False),
]
NEEDS_OPENSSH = pytest.mark.skipif(shutil.which("ssh-keygen") is None, reason="OpenSSH is not installed")


@pytest.fixture
def file(tmp_path, monkeypatch):
    monkeypatch.setattr(known_hosts, "FILES", [tmp_path / "missing", tmp_path / "known_hosts"])
    return tmp_path / "known_hosts"


@pytest.mark.parametrize(("hosts", "port", "applies"), LINES)
def test_a_line_applies_if_its_patterns_match(file, hosts, port, applies):
    """Damaged lines and certificate authorities are skipped."""
    file.write_text(f"nas\nnas ssh-rsa ?\n@cert-authority * ssh-rsa AAAA\n{hosts} ssh-ed25519 {KEY} comment\r\n")
    assert known_hosts.look_up("nas", port).keys == ({b64decode(KEY)} if applies else set())


@pytest.mark.long
@NEEDS_OPENSSH
@pytest.mark.parametrize(("hosts", "port", "applies"), LINES)
def test_openssh_agrees(file, hosts, port, applies):
    """The result is the same after OpenSSH has hashed the names."""
    file.write_text(f"{hosts} ssh-ed25519 {KEY}\n")
    search = subprocess.run(["ssh-keygen", "-f", file, "-F", known_hosts.look_up("nas", port).name], check=False)
    assert (search.returncode == 0) == applies
    subprocess.run(["ssh-keygen", "-f", file, "-H"], check=False)
    assert bool(known_hosts.look_up("nas", port).keys) == applies
