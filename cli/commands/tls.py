"""`raftkv tls`: create a private certificate authority, and issue certificates for nodes and clients."""

import shlex
from collections.abc import Iterable
from pathlib import Path

import click

from raftkv.errors import InvalidSettings
from raftkv_cli.commands import details
from raftkv_cli.config.node_types import NameType
from raftkv_cli.config.value_types import UserPath
from raftkv_cli.output import print_line

directory_argument = click.argument("directory", metavar="DIR", type=UserPath(file_okay=False))
days_option = click.option(
    "--days", type=click.IntRange(1, 36_500), default=825, show_default=True, help="How long a certificate is valid."
)
_host_option = click.option(
    "--host",
    "hosts",
    multiple=True,
    metavar="HOST…",
    help="The host names and IP addresses at which clients and other nodes reach the node.",
)
_more_hosts = click.argument("more_hosts", nargs=-1, metavar="")


def listed(first: tuple[str, ...], more: tuple[str, ...], *, option: str) -> list[str]:
    """Return the values of `option`, which may be repeated, or followed by several values or a comma-separated list.

    Raises:
        InvalidSettings: There are values, but the option is missing.
    """
    if more and not first:
        raise InvalidSettings(f"unexpected argument {more[0]!r}; write {option} before it")
    return [value.strip() for text in (*first, *more) for value in text.split(",")]


def quoted(path: Path) -> str:
    """Return `path` as a word of a shell command."""
    return shlex.quote(click.format_filename(path))


def _report(directory: Path, names: Iterable[str]) -> None:
    click.echo(f"wrote {', '.join(names)} in {quoted(directory)}")


@click.group(epilog=details.TLS)
def tls() -> None:
    """Create certificates for nodes and clients.

    These commands need the cryptography package. Only `renew` overwrites files.
    """


@tls.command()
@directory_argument
@_host_option
@_more_hosts
@days_option
def init(directory: Path, hosts: tuple[str, ...], more_hosts: tuple[str, ...], days: int) -> None:
    """Create a CA and one certificate for all nodes.

    Writes ca.crt, ca.key, node.crt and node.key in DIR. Nodes need ca.crt, node.crt and node.key, and clients need
    ca.crt. Only `raftkv tls issue` and `raftkv tls renew` need ca.key.

    \b
    Example:
      raftkv tls init certs --host 10.0.0.1 10.0.0.2 10.0.0.3 db.example.com
    """
    from raftkv.tls.authority import node_files, write_new_files

    if not (names := listed(hosts, more_hosts, option="--host")):
        raise InvalidSettings("--host is missing; give every host name and IP address at which a node is reached")
    files = node_files(names, days)
    write_new_files(directory, files)
    _report(directory, files)
    ca, cert, key = (quoted(directory / name) for name in ("ca.crt", "node.crt", "node.key"))
    click.echo(f"nodes:   --tls-ca {ca} --tls-cert {cert} --tls-key {key}")
    click.echo(f"clients: --tls-ca {ca}")
    click.echo("Keep ca.key off the nodes: it can issue certificates.")


@tls.command()
@directory_argument
@click.argument("name", type=NameType())
@_host_option
@_more_hosts
@days_option
def issue(directory: Path, name: str, hosts: tuple[str, ...], more_hosts: tuple[str, ...], days: int) -> None:
    """Issue another certificate from the CA in DIR.

    Writes NAME.crt and NAME.key in DIR. With --host, the certificate is for a node. Without it,
    the certificate is for a client.
    """
    from raftkv.tls import authority

    names = listed(hosts, more_hosts, option="--host")
    files = authority.issue(authority.load_authority(directory), name, names, days).files(name)
    authority.write_new_files(directory, files)
    _report(directory, files)


@tls.command()
@directory_argument
@click.argument("files", nargs=-1, metavar="[FILE]…", type=UserPath(dir_okay=False))
@days_option
def renew(directory: Path, files: tuple[Path, ...], days: int) -> None:
    """Renew certificates with the CA in DIR, also after they have expired.

    Replaces each FILE, or else every certificate that `raftkv init` and `raftkv tls` wrote in DIR. A certificate keeps
    its key and its hosts, and expires with the CA at the latest.

    \b
    Example:
      raftkv tls renew prod
    """
    from raftkv.tls.renewal import renew_files

    for path, expires in renew_files(directory, files, days).items():
        print_line(f"renewed {quoted(path)} until {expires:%Y-%m-%d}")
    click.echo("Copy each file to the machines that use it. A running node loads it by itself.")
