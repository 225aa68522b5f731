"""Which lines of a known_hosts file apply to a host."""

import shutil
import subprocess
from base64 import b64decode

import pytest

from raftkv.backup.stores import known_hosts

KEY = "AAAAC3NzaC1lZDI1NTE5AAAAI" + "A" * 43
LINES = [
    ("nas", 22, True),
    ("  other,NAS\t", 22, True),
    ("n?s*", 22, True),
    ("[nas]:2222", 2222, True),
    ("[n*]:*", 2222, True),
    ("nas", 2222, True),
    ("[nas]:2222", 22, False),
    ("[nas]:2223", 2222, False),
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
    monkeypatch.setattr(known_hosts, "SECOND_FILES", [tmp_path / "known_hosts2"])
    return tmp_path / "known_hosts"


@pytest.mark.parametrize(("hosts", "port", "applies"), LINES)
def test_a_line_applies_if_its_patterns_match(file, hosts, port, applies):
    """Damaged lines and certificate authorities are skipped."""
    file.write_text(f"nas\nnas ssh-rsa ?\n@cert-authority * ssh-rsa AAAA\n{hosts} ssh-ed25519 {KEY} comment\r\n")
    assert known_hosts.look_up("nas", port).verifies(b64decode(KEY)) == applies


@pytest.mark.long
@NEEDS_OPENSSH
@pytest.mark.parametrize(("hosts", "port", "applies"), LINES)
def test_openssh_agrees(sftp, file, hosts, port, applies):
    """`ssh` connects through a relay, so the name is never resolved. Hashing the names changes nothing."""
    key = sftp.host_key
    file.write_text(f"{hosts} {key.get_name()} {key.get_base64()}\n")
    relay = "bash -c 'exec 3<>/dev/tcp/{}/{}; cat <&3 & cat >&3; kill $!' 2>/dev/null".format(*sftp.server_address)
    options = (
        f"ProxyCommand={relay}", f"UserKnownHostsFile={file}", "GlobalKnownHostsFile=/dev/null", "BatchMode=yes",
        "StrictHostKeyChecking=yes", "PubkeyAuthentication=no", f"Port={port}",
    )  # fmt: skip
    command = ["ssh", "-F", "none", *(f"-o{option}" for option in options), "nas", "true"]
    said = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False).stderr
    assert ("Permission denied" if applies else "Host key verification failed") in said
    subprocess.run(["ssh-keygen", "-f", file, "-H"], check=False)
    assert known_hosts.look_up("nas", port).verifies(key.asbytes()) == applies


@pytest.mark.parametrize(("name", "hosts"), [("known_hosts", "nas"), ("known_hosts2", "[nas]:2222")])
def test_a_line_without_the_port_or_in_the_second_file_refuses_no_key(file, name, hosts):
    """Another port may well be another server."""
    file.with_name(name).write_text(f"{hosts} ssh-ed25519 {KEY}\n")
    known = known_hosts.look_up("nas", 2222)
    assert known.verifies(b64decode(KEY))
    assert (known.verifies(b"other"), known.contradicts(b"other")) == (False, False)


def test_a_line_with_the_port_overrides_one_without(file):
    file.write_text(f"nas ssh-ed25519 {KEY}\n[nas]:2222 ssh-ed25519 AAAA\n")
    assert known_hosts.look_up("nas", 2222).contradicts(b64decode(KEY))
