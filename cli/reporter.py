"""Shows what the operations of `raftkv.admin` report."""

import sys
from contextlib import AbstractContextManager
from pathlib import Path

from raftkv.admin.reporter import Hint, Progress, Reporter
from raftkv.support.text.terminal import printable
from raftkv_cli.hints import Connection
from raftkv_cli.output import print_line, print_paragraph
from raftkv_cli.progress import progress_bar


class TerminalReporter(Reporter):
    """Prints steps to standard output, and the rest to standard error. Its hints repeat `connection`."""

    def __init__(self, connection: Connection | None = None) -> None:
        self._connection = connection

    def step(self, text: str) -> None:
        print_paragraph(text)

    def notice(self, text: str) -> None:
        print_line(text, err=True)

    def remark(self, text: str) -> None:
        print(printable(text), file=sys.stderr)  # unlike click's output, this appears above the progress bar

    def progress(self, action: str) -> AbstractContextManager[Progress]:
        return progress_bar(action)

    def hint(self, hint: Hint, *arguments: str | Path, group: str | None = None, url_db: int | None = None) -> str:
        if self._connection is None:
            return super().hint(hint, *arguments, group=group)
        return self._connection.line(hint, *arguments, group=group, url_db=url_db)

    def connection_options(self) -> str:
        return self._connection.options(None) if self._connection else ""
