"""The click types of values that people write in several ways: paths with ``~``, durations and sizes.

A plain number keeps the unit that its option documents.
"""

import math
import os
from contextlib import suppress
from pathlib import Path
from typing import Any

import click

from raftkv.support.text.files import expand_path
from raftkv.support.text.units import parse_duration_ms, parse_size_bytes, parse_whole_ms


class UserPath(click.Path):
    """A `Path` in which ``~`` is the home directory, also where no shell has expanded it."""

    def __init__(self, **checks: Any) -> None:
        super().__init__(**{"path_type": Path, **checks})

    def convert(self, value: str | os.PathLike[str], param: click.Parameter | None, ctx: click.Context | None) -> Any:
        return super().convert(expand_path(value) if isinstance(value, str) else value, param, ctx)


class PathOrUrlType(click.types.StringParamType):
    """A directory or an fsspec URL. The settings validate it."""

    name = "path|url"


class ExplainedRange(click.IntRange):
    """A range of integers with its own error, `if_too_low`, for a value below it."""

    def __init__(self, minimum: int | None, maximum: int | None, if_too_low: str) -> None:
        super().__init__(minimum, maximum)
        self._if_too_low = if_too_low

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        number = click.INT.convert(value, param, ctx)
        if self.min is not None and number < self.min:
            self.fail(f"{number} is too low: {self._if_too_low}", param, ctx)
        return super().convert(number, param, ctx)


class Quantity(click.IntRange):
    """A whole number of `unit`, which may also be written with another unit."""

    unit: str

    def parse(self, text: str) -> int:
        """Convert `text`, which has a unit.

        Raises:
            ValueError: With advice on how to write the value.
        """
        raise NotImplementedError

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        try:
            number = int(value)
        except ValueError:
            try:
                number = self.parse(value)
            except ValueError as error:
                self.fail(f"{value[:64]!r} is not a whole number of {self.unit}; {error}", param, ctx)
        try:
            return super().convert(number, param, ctx)
        except click.BadParameter as error:
            written = "" if str(number) == str(value) else f"{value} = "
            self.fail(f"{written}{error.message.rstrip('.')} ({self.unit})", param, ctx)


class Milliseconds(Quantity):
    """A duration in milliseconds: ``500``, ``500ms`` or ``2s``."""

    name, unit = "duration", "milliseconds"

    def parse(self, text: str) -> int:
        return parse_whole_ms(text)


class WholeSeconds(Quantity):
    """A duration in whole seconds: ``90`` or ``2h``."""

    name, unit = "duration", "seconds"

    def parse(self, text: str) -> int:
        seconds = parse_duration_ms(text) / 1000
        if seconds.denominator != 1:
            raise ValueError("round it")
        return int(seconds)


class Size(Quantity):
    """A size in bytes, or a rate in bytes per second: ``1024``, ``64MB`` or ``64MB/s``."""

    name, unit = "size", "bytes"

    def parse(self, text: str) -> int:
        return parse_size_bytes(text)


class Seconds(click.FloatRange):
    """A duration in seconds: ``0.5``, ``500ms`` or ``2m``."""

    name = "duration"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        seconds = math.nan
        with suppress(ValueError):
            seconds = float(value)
        if math.isnan(seconds):  # NaN would pass every range check
            try:
                seconds = float(parse_duration_ms(str(value)) / 1000)
            except ValueError as error:
                self.fail(f"{str(value)[:64]!r} is not a number of seconds; {error}", param, ctx)
        try:
            return super().convert(seconds, param, ctx)
        except click.BadParameter as error:
            self.fail(f"{error.message.rstrip('.')} (seconds)", param, ctx)
