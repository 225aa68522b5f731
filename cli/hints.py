"""The command lines that our messages advise. They reach the same nodes as the running command, as the same user.

`raftkv.admin.reporter.Hint` lists them. A command line never includes a password.
"""

import os
import re
import shlex
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Final, NamedTuple
from urllib.parse import parse_qsl, urlencode

import click

from raftkv.admin.reporter import Hint
from raftkv.support.text.advice import expand_advice
from raftkv.support.text.terminal import CONTROLS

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


class Connection(NamedTuple):
    """How a command has connected.

    Attributes:
        given: Its parameters.
        options: Returns its connection options, for its own database or another. It may ask a node.
    """

    given: dict[str, object]
    options: Callable[[int | None], str]

    def line(self, hint: Hint, *arguments: str | Path, group: str | None = None, url_db: int | None = None) -> str:
        """Return the command line for `hint`. `url_db` selects the database of a command that has no --db."""
        command, inherited = hint.value
        options = {name: self.given.get(name) for name in inherited}
        if group is not None:
            options["group"] = group
        words: list[str | Path] = ["raftkv", *command.split(), *arguments]
        for name, value in options.items():
            if value is not None:
                words += [f"--{name}", str(value)]
        return f"{shell_line(words)} {self.options(url_db)}"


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


def remember_connection(connection: Connection) -> None:
    """Note how the running command has connected, for `complete_node_advice`."""
    click.get_current_context().meta[_CONNECTION_KEY] = connection


def remember_password_file(file: Path) -> None:
    """Note that the running command has its password from `file`."""
    click.get_current_context().meta[_PASSWORD_FILE_KEY] = file


def used_password_file() -> Path | None:
    """Return the file from which the running command has its password, if any."""
    return click.get_current_context().meta.get(_PASSWORD_FILE_KEY)


def options_for(server: str, user: str | None = None, password_file: Path | None = None) -> str:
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
    if user is not None:
        words += ["--user", user]
    if password_file is not None and password_file.is_file():  # a pipe cannot be read again
        words += ["--password-file", password_file]
    for flag, file in files.items():
        words += [flag, Path(os.path.expanduser(file))]
    return shell_line(words)


def complete_node_advice(text: str) -> str:
    """Return `text`, which may quote a node's error reply, with the command line for the advice in that reply."""
    context = click.get_current_context(silent=True)
    if context is None or _CONNECTION_KEY not in context.meta:
        return text
    connection: Connection = context.meta[_CONNECTION_KEY]
    return expand_advice(text, lambda advice, arguments: connection.line(Hint[advice.name], *arguments))
