"""Certificates for tests."""

from raftkv.tls.authority import create_authority, issue, write_new_files


def write_certificates(directory, hosts=("127.0.0.1",), days=30):
    """Write a new CA and the certificates `node` and `client` to `directory`, and return it."""
    authority = create_authority()
    files = authority.files("ca") | issue(authority, "node", hosts, days).files("node")
    write_new_files(directory, files | issue(authority, "client", (), days).files("client"))
    return directory


def settings_for(directory, name="node"):
    """Return the TLS arguments of a node or client that uses the certificate `name` in `directory`."""
    return {"tls_ca": directory / "ca.crt", "tls_cert": directory / f"{name}.crt", "tls_key": directory / f"{name}.key"}
