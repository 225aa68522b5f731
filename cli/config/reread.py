"""Reads a running node's settings again, from the same arguments and environment and from today's files."""

from collections.abc import Callable
from pathlib import Path

import click

from raftkv.errors import InvalidSettings
from raftkv.server.config.settings import NodeSettings
from raftkv_cli.config.options import found_in


class CommandLineSource:
    """The `SettingsSource` of the command of `ctx`, whose settings `build` creates."""

    def __init__(self, ctx: click.Context, build: Callable[[click.Context], NodeSettings]) -> None:
        self._command, self._root = ctx.command, ctx.find_root().command
        self._arguments = found_in(ctx).arguments
        self._build, self._obj = build, ctx.obj
        self.files = _files_of(ctx)

    @property
    def is_repeatable(self) -> bool:
        """Whether the files can be read twice, which a pipe cannot."""
        return all(path.is_file() for path in self.files)

    def read(self) -> NodeSettings:
        """Return the settings that a start would have now, or raise `InvalidSettings` as it would."""
        try:
            with self._command.make_context(
                "node", [*self._arguments], click.Context(self._root, obj=self._obj)
            ) as ctx:
                self.files = _files_of(ctx)
                return self._build(ctx)
        except click.ClickException as error:
            raise InvalidSettings(error.format_message()) from error


def _files_of(ctx: click.Context) -> list[Path]:
    named = [value for name, value in ctx.params.items() if name.endswith("_file") or name.startswith("tls_")]
    return [path for path in (found_in(ctx).file, *named) if isinstance(path, Path)]
