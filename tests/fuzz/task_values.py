"""Fuzzes the stored arguments and results of tasks. Each input is tried as both, with and without annotations."""

from contextlib import suppress
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal
from typing import Any
from uuid import UUID

from raftkv.errors import InvalidArguments
from raftkv.tasks.signature import Signature, untyped_arguments
from tests.fuzz.target import Target


def untyped(value): ...


def partly_typed(value: dict[UUID, list[Any]]) -> dict[UUID, list[Any]]: ...


def typed(value: dict[str, list[str]]) -> dict[str, list[str]]: ...


SIGNATURES = [Signature("task", function) for function in (untyped, partly_typed, typed)]
NOON = datetime(2026, 1, 1, 12, tzinfo=timezone(timedelta(hours=2)))
VALUES = [{UUID(int=1): [Decimal("1.50"), date.min, timedelta(1), NOON]}, {"plain": ["text", NOON]}]


def run(data):
    """Check that an input is decoded, or refused with the documented error."""
    with suppress(ValueError, RecursionError):
        untyped_arguments(data)
    for signature in SIGNATURES:
        with suppress(InvalidArguments):
            signature.decode_arguments(data)
        with suppress(InvalidArguments):
            signature.decode_headers(data)
        with suppress(ValueError, RecursionError):
            signature.decode_result(data)


def seeds():
    """Return a tagged and a plain value, as arguments and as results, and a call with headers."""
    signature = SIGNATURES[0]
    calls = [(signature.encode_arguments([each], {}), signature.encode_result(each)) for each in VALUES]
    return [*(data for call in calls for data in call), signature.encode_arguments([1], {}, {"request": "17"})]


TARGET = Target("task_values", run, seeds)
