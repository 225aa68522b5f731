"""The options with which commands select a moment and keys. `raftkv.backup.history.selection` says what they mean."""

from collections.abc import Callable
from typing import Any

import click

from raftkv.backup.history.moments import parse_moment
from raftkv.backup.history.protocol import Moment, Place
from raftkv.errors import InvalidArguments


class MomentType(click.ParamType[Moment]):
    """A time, an age or a position."""

    name = "moment"

    def convert(self, value: object, param: click.Parameter | None, ctx: click.Context | None) -> Moment:
        try:
            return parse_moment(str(value))
        except InvalidArguments as error:
            self.fail(str(error), param, ctx)


class PositionType(MomentType):
    """The position of a write."""

    def convert(self, value: object, param: click.Parameter | None, ctx: click.Context | None) -> Moment:
        if not isinstance(moment := super().convert(value, param, ctx), Place):
            self.fail(f"{value!r} is not a position such as 1042.3; `raftkv history` lists them", param, ctx)
        return moment


def position_option[Function: Callable[..., Any]](name: str, help: str) -> Callable[[Function], Function]:
    """Return an option that names a write."""
    return click.option(name, type=PositionType(), metavar="POSITION", help=help)


def moment_from(at: Moment | None, before: Place | None) -> Moment | None:
    """Return the moment `at`, or the one that --before names."""
    if at is not None and before is not None:
        raise click.UsageError("give either a point in time or --before POSITION, not both")
    return at if before is None else before.before()


def selection_options[Function: Callable[..., Any]](function: Function) -> Function:
    """Add --key and --db to a command."""
    key = "Only keys that match this glob pattern; may be repeated. A backslash escapes * ? [ and itself. A file is raftfs:PATH."
    database = "Only this database.  [default: the URL's, or all]"
    function = click.option("--db", type=click.IntRange(0, 15), metavar="N", help=database)(function)
    return click.option("--key", "patterns", multiple=True, metavar="PATTERN", help=key)(function)
