"""`raftkv import redis`: the options, and the checks before the copy."""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final

import click

from raftkv.admin.cluster import Admin
from raftkv.admin.sharding.groups import find_groups, require_serving
from raftkv.client.direct import Unreachable
from raftkv.client.url import DATABASES, LONGEST_TIMEOUT_S, Settings
from raftkv.errors import InvalidSettings, RaftkvError, ReplyError
from raftkv.text.passwords import read_password
from raftkv.text.terminal import printable
from raftkv_cli.config.server_option import server_option, with_hint
from raftkv_cli.config.value_types import Seconds, UserPath
from raftkv_cli.data.commands import import_file
from raftkv_cli.data.database_loader import DatabaseLoader
from raftkv_cli.data.destination import Destination
from raftkv_cli.data.libraries import import_libraries
from raftkv_cli.data.report import Report, counted_keys, explain_stop, print_notes, print_summary
from raftkv_cli.data.report import Summary as Summary  # its released import path
from raftkv_cli.output import json_option
from raftkv_cli.progress import interrupt_on_sigterm, progress_bar
from raftkv_cli.redis_import.connection import SourceConnection
from raftkv_cli.redis_import.copier import Copier
from raftkv_cli.redis_import.follow.run import follow_source
from raftkv_cli.redis_import.notes import leftover_notes, notes_after, notes_before, read_info
from raftkv_cli.redis_import.source import Source, parse_source_url

_FILE: Final = UserPath(dir_okay=False)
_MAX_CLOCK_DIFFERENCE_S: Final = 60
_FILE_NAME: Final = re.compile(
    r"-|[./~].*|[^@?]*\.(rdb|aof|gz|bz2|xz|zst|jsonl?)|.*\.rdb|[^@?:]*/[^@?]*[^@?0-9/][^@?]*", re.IGNORECASE
)
"""A source without a scheme is a file if it looks like this, and otherwise HOST[:PORT][/DB]."""


@click.command()
@click.argument("url", metavar="URL|FILE")
@click.option("--follow", is_flag=True, help="Keep copying changes into an empty cluster, until Enter or SIGUSR1.")
@click.option("--replace", is_flag=True, help="Overwrite keys that exist in the cluster, instead of reporting them.")
@click.option(
    "--db",
    type=click.IntRange(0, DATABASES - 1),
    metavar="N",
    help="Copy the database that URL names into this one.  [default: the same number]",
)
@click.option("--source-user", metavar="NAME", help="Log in to the source as this user.")
@click.option("--source-password-file", type=_FILE, help="Log in to the source with the password in this file.")
@click.option("--source-tls-ca", type=_FILE, help="Connect to the source with TLS, and trust the CAs in this file.")
@click.option("--source-tls-cert", type=_FILE, help="Present this client certificate to the source.")
@click.option("--source-tls-key", type=_FILE, help="The private key of --source-tls-cert.")
@click.option(
    "--timeout",
    type=Seconds(0, LONGEST_TIMEOUT_S, min_open=True),
    default=60.0,
    show_default=True,
    metavar="SECONDS",
    help="How long the source or the cluster may take for one batch.",
)
@server_option
@json_option
def redis(
    url: str,
    follow: bool,
    replace: bool,
    db: int | None,
    source_user: str | None,
    source_password_file: Path | None,
    timeout: float,
    admin: Admin,
    as_json: bool,
    **tls: Path | None,
) -> None:
    """Copy the keys of a Redis or Valkey server, or of its RDB file.

    URL is redis://[USER:PASSWORD@]HOST[:PORT][/DB], or rediss://… for TLS. Without /DB, all databases are copied. Keys
    keep their TTLs, and streams their consumer groups. The source is only read. Writes to it during the import may be
    missed, so stop its writers first.

    With --follow the writers keep running. Once it prints `in step`, stop them, and press Enter or send SIGUSR1. Exit
    code 0 then means that both sides are equal.

    FILE ends with .rdb or .rdb.gz, is a path such as ./dump, or is - for standard input. It is checked first, and a
    corrupt one changes nothing.

    Everything that cannot be copied is listed on standard error, and the exit code is then 1.
    """
    if "://" not in url and _FILE_NAME.fullmatch(url):
        if follow:
            raise InvalidSettings(f"{url} is a file, and --follow is for a server")
        if source_user or source_password_file or any(tls.values()):
            raise InvalidSettings(f"{url} is a file, and the --source options are for a server")
        import_file(url, "rdb", admin, db=db, replace=replace, timeout_s=timeout, as_json=as_json)
    password = read_password(source_password_file, what="--source-password-file") if source_password_file else None
    tls_files = [tls[f"source_tls_{name}"] for name in ("ca", "cert", "key")]
    settings, only = parse_source_url(url, source_user, password, tls_files)
    target = db if db is not None else admin.settings.db or None
    if follow and (replace or only is not None or target is not None):
        raise InvalidSettings("--follow copies all databases into an empty cluster; omit --replace, --db and any /DB")
    if target is not None and only is None:
        raise InvalidSettings(f"to copy into database {target}, name one database of the source: end URL with /0")
    with _open_source(settings, timeout) as source:
        with with_hint(admin), admin.client() as client:
            replies = Destination(client).pipeline([("PING",), ("TIME",)])
            clock_difference_s = _check_clocks(source.optional("TIME"), replies)
        if not (only if target is None else target):
            require_serving(find_groups(admin), "nothing was imported")
        if follow:
            summary = follow_source(settings, admin, timeout, clock_difference_s, as_json=as_json)
        else:
            summary = _copy(source, admin, only, target, timeout, replace=replace)
    print_summary(summary, as_json)
    sys.exit(1 if summary.problems else 0)


def _copy(
    source: Source, admin: Admin, only: int | None, target: int | None, timeout_s: float, *, replace: bool
) -> Summary:
    """Copy the database `only` into `target`, or by default each into that of the same number."""
    databases = _choose_databases(source, only)
    info = read_info(source)
    print_notes(notes_before(info))
    _note_leftovers(source, admin, only, target, timeout_s)
    with interrupt_on_sigterm(), progress_bar("importing") as progress:
        report = Report(sum(databases.values()), progress)
        _report_other_content(source, report)
        libraries = source.libraries(source.optional("FUNCTION", "LIST") or ())
        import_libraries([*libraries.values()], admin, timeout_s, report, replace=replace)
        for number, keys in databases.items():
            if target is None and number >= DATABASES:
                report.summary.failed += keys
                hint = f"raftkv has databases 0 to {DATABASES - 1}; end URL with /{number}, and choose one with --db"
                report.problem(f"{counted_keys(keys)} not copied: {hint}", number)
                continue
            report.database = number
            into = number if target is None else target
            with explain_stop(report.summary), admin.client(db=into, timeout_s=timeout_s) as client:
                if number:
                    source.call("SELECT", number)
                files = DatabaseLoader(client, into, report, replace=replace)
                Copier(source, Destination(client), report, files, replace=replace).run()
    print_notes(notes_after(source, info))
    print_notes(source.denials.take_notes())
    return report.summary


@contextmanager
def _open_source(settings: Settings, timeout_s: float) -> Iterator[Source]:
    address = str(settings.addresses[0])
    with ExitStack() as stack:
        try:
            source = Source(stack.enter_context(SourceConnection(settings, timeout_s)))
            source.log_in()
        except Unreachable as error:
            hint = "" if settings.tls else "; if it uses TLS, write rediss://"
            if os.path.exists(host := settings.addresses[0].host):
                hint = f"; if you mean the file or directory, write ./{host}"
            reason = str(error).replace("the cluster's CA with tls_ca or --tls-ca", "its CA with --source-tls-ca")
            raise click.ClickException(printable(f"the source does not answer ({reason}){hint}")) from error
        except ReplyError as error:
            hint = "; give --source-password-file" if error.code == "NOAUTH" else ""
            raise click.ClickException(printable(f"the source at {address} refused ({error}){hint}")) from error
        yield source


def _check_clocks(source_time: Sequence[bytes] | None, replies: Sequence[object]) -> int:
    """Check the cluster's `replies` to PING and TIME, and return the clocks' difference. Expiry times are absolute."""
    pong, cluster_time = replies
    if isinstance(pong, ReplyError) and pong.code == "NOAUTH":
        raise pong
    if source_time is not None and isinstance(cluster_time, list):
        difference_s = abs(int(source_time[0]) - int(cluster_time[0]))
        if difference_s > _MAX_CLOCK_DIFFERENCE_S:
            raise click.ClickException(
                f"the clocks of the source and the cluster differ by {difference_s} s, which would change every TTL; "
                f"the limit is {_MAX_CLOCK_DIFFERENCE_S} s"
            )
        return difference_s
    return 0


def _choose_databases(source: Source, only: int | None) -> dict[int, int]:
    """Return the number of keys in each database to copy, in ascending order."""
    found = dict(sorted(source.databases().items()))
    if only is None:
        return found
    if others := ", ".join(str(number) for number in found if number != only):
        click.echo(f"note: URL names database {only}, so these other databases are not copied: {others}", err=True)
    if only:
        source.call("SELECT", only)  # fails if there is no such database
    return {only: found.get(only, 0)}


def _note_leftovers(source: Source, admin: Admin, only: int | None, target: int | None, timeout_s: float) -> None:
    with suppress(RaftkvError):  # an unavailable cluster must not cost a timeout for each database
        for number in range(DATABASES) if only is None else [only]:
            into = number if target is None else target
            if into < DATABASES:
                with admin.client(db=into, timeout_s=timeout_s) as client:
                    print_notes(leftover_notes(source, number, client, into))


def _report_other_content(source: Source, report: Report) -> None:
    """Report what the source has beyond the keys that SCAN lists."""
    if b"cluster_enabled:1" in (source.optional("INFO", "cluster") or b""):
        report.problem("the source is one node of a Redis Cluster, and has only some keys; import each primary")
