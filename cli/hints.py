"""Completes the command lines in our messages, so that they reach the same cluster from any shell and directory.

A message writes a command in backquotes, without options for the connection. Errors and paragraphs pass through
`completed`, which adds those of the running command. They never include a password.
"""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Iterable
from pathlib import Path
from typing import Final
from urllib.parse import parse_qsl, urlencode

import click

from raftkv.text.terminal import CONTROLS
from raftkv_cli.arguments import options_of, subcommand_context

_CONNECTION_KEY: Final = "raftkv.connection"
_PASSWORD_FILE_KEY: Final = "raftkv.password_file"
_TLS_FLAGS: Final = {
    "ssl_ca_certs": "--tls-ca",
    "ssl_certfile": "--tls-cert",
    "ssl_keyfile": "--tls-key",
    "tls_ca": "--tls-ca",
    "tls_cert": "--tls-cert",
    "tls_key": "--tls-key",
}
"""The flag for each option of a URL that names a file."""
_COMMAND: Final = re.compile(r"(?:(?<=`)|(?<=\| ))raftkv [^`|<>\n]+?(?=`| [|<>])")
_COMMAND_IN_REPLY: Final = re.compile(r"(?<=run )raftkv (?:shard \w+|member \w+ [\w.-]*\w)")
"""A node's error replies have no backquotes."""


def shell_word(word: str | Path) -> str:
    """Return `word` quoted for a shell, without control characters. A path is made absolute."""
    text = word if isinstance(word, str) else str(word.absolute())
    if not CONTROLS.search(text):
        return shlex.quote(text)
    escaped = re.sub(rb"[^\w:/.-]", lambda found: b"\\%03o" % found[0][0], os.fsencode(text))
    return f"$'{escaped.decode()}'"


def shell_line(words: Iterable[str | Path]) -> str:
    """Return `words` as a line for a shell."""
    return " ".join(map(shell_word, words))


def remember_connection(server: str, user: str) -> None:
    """Note that the running command connects to `server`, which may have credentials and TLS files, as `user`."""
    context = click.get_current_context()
    context.meta[_CONNECTION_KEY] = server, user, context.params


def remember_password_file(file: Path) -> None:
    """Note that the running command has its password from `file`."""
    click.get_current_context().meta[_PASSWORD_FILE_KEY] = file


def connection_options() -> str:
    """Return the options with which the running command connects, from whichever source it has them."""
    meta = click.get_current_context().meta
    server, user, _ = meta[_CONNECTION_KEY]
    return options_for(server, user, meta.get(_PASSWORD_FILE_KEY))


def options_for(server: str, user: str = "default", password_file: Path | None = None) -> str:
    """Return the options that connect to `server`, which is ``host:port,…`` or a URL, without its credentials."""
    location, _, query = server.partition("?")
    scheme, _, location = location.rpartition("://")
    address = location.rpartition("@")[2]
    options = dict(parse_qsl(query, errors="surrogateescape"))
    files = {flag: options.pop(name) for name, flag in _TLS_FLAGS.items() if name in options}
    if options:
        address += "?" + urlencode(options)
    is_implied = scheme == "raftkv" or bool(files)
    if scheme and (options or "/" in address or not is_implied):
        address = f"{scheme}://{address}"
    words: list[str | Path] = ["--server", address]
    if user != "default":
        words += ["--user", user]
    if password_file is not None and password_file.is_file():  # a pipe cannot be read again
        words += ["--password-file", password_file]
    for flag, file in files.items():
        words += [flag, Path(os.path.expanduser(file))]
    return shell_line(words)


def completed(text: str) -> str:
    """Return `text` with the running command's cluster, group and database in each command line that lacks them."""
    context = click.get_current_context(silent=True)
    if context is None or _CONNECTION_KEY not in context.meta:
        return text
    quoted = _COMMAND_IN_REPLY.sub(r"`\g<0>`", text)
    return _COMMAND.sub(lambda found: _completed_line(found[0], context.find_root()), quoted)


def _completed_line(line: str, root: click.Context) -> str:
    words = line.split()
    if "--server" in words or words[-1].startswith("--"):  # the latter only refers to an option, or to the help
        return line
    accepted = options_of(_context_of(words[1:], root))
    if "--server" not in accepted:
        return line
    _, _, given = root.meta[_CONNECTION_KEY]
    for name in ("group", "db"):
        flag = f"--{name}"
        if flag in accepted and flag not in words and given.get(name) is not None:
            line += f" {flag} {shell_word(str(given[name]))}"
    return f"{line} {connection_options()}"


def _context_of(words: list[str], context: click.Context) -> click.Context:
    """Return the context of the subcommand that `words` begin with."""
    for word in words:
        default = getattr(context.command, "default_command", "")
        inner = subcommand_context(context, word) or subcommand_context(context, default)
        if inner is None:
            break
        context = inner
    return context
