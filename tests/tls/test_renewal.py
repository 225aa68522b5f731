"""A renewal changes only the validity of the CA's own certificates."""

import pytest
from cryptography import x509

from raftkv.errors import InvalidSettings
from raftkv.tls.renewal import renew_files
from tests.tls.certificates import write_certificates


def test_a_certificate_keeps_its_key_hosts_chain_and_mode(tmp_path):
    path = write_certificates(tmp_path, ("db.example", "::1"), days=-1) / "node.crt"
    path.write_bytes((path.read_bytes() + (tmp_path / "ca.crt").read_bytes()).replace(b"\n", b"\r\n"))
    path.chmod(0o640)
    old, authority = x509.load_pem_x509_certificates(path.read_bytes())
    assert set(renew_files(tmp_path, (), 36_500)) == {path, tmp_path / "client.crt"}
    new, issuer = x509.load_pem_x509_certificates(path.read_bytes())
    assert (new.public_key(), new.subject, [*new.extensions]) == (old.public_key(), old.subject, [*old.extensions])
    assert (issuer, new.not_valid_after_utc) == (authority, authority.not_valid_after_utc)
    assert path.stat().st_mode & 0o777 == 0o640


@pytest.mark.parametrize("name", ["other/node.crt", "own/ca.crt", "own/node.key"])
def test_other_files_are_refused_before_anything_is_written(tmp_path, name):
    own = write_certificates(tmp_path / "own")
    write_certificates(tmp_path / "other")
    before = (own / "node.crt").read_bytes()
    with pytest.raises(InvalidSettings):
        renew_files(own, [own / "node.crt", tmp_path / name], 1)
    assert (own / "node.crt").read_bytes() == before


def test_a_key_in_the_same_file_is_kept(tmp_path):
    path = write_certificates(tmp_path) / "node.crt"
    key = (tmp_path / "node.key").read_text()
    path.write_text(key + path.read_text())
    renew_files(tmp_path, [path], 1)
    assert path.read_text().startswith(key)
