"""`raftkv import redis`: the options, the checks before the copy, the progress bar and the report."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Final

import click

from raftkv import connect
from raftkv.client.direct import DirectConnection, Unreachable
from raftkv.client.url import DATABASES, LONGEST_TIMEOUT_S, Settings
from raftkv.errors import InvalidSettings, RaftkvError, ReplyError
from raftkv.text.passwords import read_password
from raftkv.text.terminal import printable
from raftkv_cli.config.server_option import client_settings, server_option, url_of, with_hint
from raftkv_cli.config.value_types import Seconds, UserPath
from raftkv_cli.output import json_option, print_json, print_line
from raftkv_cli.progress import interrupt_on_sigterm, progress_bar
from raftkv_cli.redis_import.copier import Copier
from raftkv_cli.redis_import.destination import Destination
from raftkv_cli.redis_import.source import Source, parse_source_url

_FILE: Final = UserPath(dir_okay=False)
_MAX_CLOCK_DIFFERENCE_S: Final = 60
_MAX_LISTED_PROBLEMS: Final = 1000
_MAX_SHOWN_KEY_BYTES: Final = 200


@dataclass
class Summary:
    """The result of an import, as --json prints it. Standard error lists all problems, and `problems` the first."""

    copied: int = 0
    vanished: int = 0
    failed: int = 0
    problems: list[dict[str, object]] = field(default_factory=list)


class _Report:
    """Counts the outcomes, prints each problem as it arises, and advances the progress bar."""

    def __init__(self, total: int, progress: Callable[[int, int], None]) -> None:
        self.summary = Summary()
        self.database = 0
        self._done, self._total, self._progress = 0, total, progress
        progress(0, total)

    def copied(self) -> None:
        self.summary.copied += 1
        self._advance()

    def vanished(self) -> None:
        self.summary.vanished += 1
        self._advance()

    def failed(self, key: bytes, reason: str) -> None:
        self.summary.failed += 1
        name = printable(key[:_MAX_SHOWN_KEY_BYTES]) + ("…" if len(key) > _MAX_SHOWN_KEY_BYTES else "")
        self.problem(reason, self.database, name)
        self._advance()

    def problem(self, reason: str, database: int | None = None, key: str | None = None) -> None:
        place = ("" if database is None else f" database {database}") + ("" if key is None else f', key "{key}"')
        print(printable(f"problem{place and ' in' + place}: {reason}"), file=sys.stderr)  # above the progress bar
        if len(self.summary.problems) < _MAX_LISTED_PROBLEMS:
            self.summary.problems.append({"database": database, "key": key, "reason": reason})

    def _advance(self) -> None:
        self._done += 1
        self._progress(self._done, max(self._done, self._total))


@click.command()
@click.argument("url")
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
    replace: bool,
    db: int | None,
    source_user: str | None,
    source_password_file: Path | None,
    timeout: float,
    server: str,
    as_json: bool,
    **tls: Path | None,
) -> None:
    """Copy the keys of a running Redis or Valkey server into the cluster.

    URL is redis://[USER:PASSWORD@]HOST[:PORT][/DB], or rediss://… for TLS. Without /DB, all databases are copied. Keys
    keep their TTLs, and streams their consumer groups. The source is only read. Writes to it during the import may be
    missed, so stop its writers first.

    Everything that cannot be copied is listed on standard error, and the exit code is then 1.
    """
    password = read_password(source_password_file, what="--source-password-file") if source_password_file else None
    tls_files = [tls[f"source_tls_{name}"] for name in ("ca", "cert", "key")]
    settings, only = parse_source_url(url, source_user, password, tls_files)
    target = db if db is not None else client_settings(server).db or None
    if target is not None and only is None:
        raise InvalidSettings(f"to copy into database {target}, name one database of the source: end URL with /0")
    with _open_source(settings, timeout) as source:
        with with_hint(server), connect(url_of(server)) as client:
            _check_clocks(source.optional("TIME"), Destination(client).pipeline([("PING",), ("TIME",)]))
        databases = _choose_databases(source, only)
        with interrupt_on_sigterm(), progress_bar("importing") as progress:
            report = _Report(sum(databases.values()), progress)
            _report_other_content(source, report)
            for number, keys in databases.items():
                if target is None and number >= DATABASES:
                    report.summary.failed += keys
                    hint = (
                        f"raftkv has databases 0 to {DATABASES - 1}; end URL with /{number}, and choose one with --db"
                    )
                    report.problem(f"{_keys(keys)} not copied: {hint}", number)
                    continue
                report.database = number
                into = number if target is None else target
                with _explain_stop(report.summary), connect(url_of(server), db=into, timeout=timeout) as client:
                    if number:
                        source.call("SELECT", number)
                    Copier(source, Destination(client), report, replace=replace).run()
    _print_summary(report.summary, as_json)
    sys.exit(1 if report.summary.problems else 0)


@contextmanager
def _open_source(settings: Settings, timeout_s: float) -> Iterator[Source]:
    address = str(settings.addresses[0])
    with ExitStack() as stack:
        try:
            source = Source(stack.enter_context(DirectConnection(address, timeout_s=timeout_s, tls=settings.tls)))
            source.log_in(settings)
        except Unreachable as error:
            hint = "" if settings.tls else "; if it uses TLS, write rediss://"
            reason = str(error).replace("the cluster's CA with tls_ca or --tls-ca", "its CA with --source-tls-ca")
            raise click.ClickException(printable(f"the source does not answer ({reason}){hint}")) from error
        except ReplyError as error:
            hint = "; give --source-password-file" if str(error).startswith("NOAUTH") else ""
            raise click.ClickException(printable(f"the source at {address} refused ({error}){hint}")) from error
        yield source


def _check_clocks(source_time: Sequence[bytes] | None, replies: Sequence[object]) -> None:
    """Check the cluster's `replies` to PING and TIME. Expiry times are absolute, so the two clocks must agree."""
    pong, cluster_time = replies
    if isinstance(pong, ReplyError) and str(pong).startswith("NOAUTH"):
        raise pong
    if source_time is not None and isinstance(cluster_time, list):
        difference_s = abs(int(source_time[0]) - int(cluster_time[0]))
        if difference_s > _MAX_CLOCK_DIFFERENCE_S:
            raise click.ClickException(
                f"the clocks of the source and the cluster differ by {difference_s} s, which would change every TTL; "
                f"the limit is {_MAX_CLOCK_DIFFERENCE_S} s"
            )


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


def _report_other_content(source: Source, report: _Report) -> None:
    """Report what the source has beyond the keys that SCAN lists."""
    if b"cluster_enabled:1" in (source.optional("INFO", "cluster") or b""):
        report.problem("the source is one node of a Redis Cluster, and has only some keys; import each primary")
    for library in source.optional("FUNCTION", "LIST") or ():
        report.problem(f'the function library "{printable(library[1])}" was not copied: raftkv has no functions')


@contextmanager
def _explain_stop(summary: Summary) -> Iterator[None]:
    try:
        yield
    except (RaftkvError, KeyboardInterrupt) as error:
        raise click.ClickException(
            f"the import stopped after {_keys(summary.copied)} ({printable(error) or 'it was interrupted'}); "
            "run it again with --replace"
        ) from error


def _print_summary(summary: Summary, as_json: bool) -> None:
    if as_json:
        print_json(asdict(summary))
        return
    parts = [f"copied {_keys(summary.copied)}"]
    if summary.vanished:
        parts.append(f"{summary.vanished:,} expired or were deleted meanwhile")
    if summary.failed:
        parts.append(f"{summary.failed:,} failed")
    print_line("; ".join(parts))


def _keys(count: int) -> str:
    return f"{count:,} {'key' if count == 1 else 'keys'}"
