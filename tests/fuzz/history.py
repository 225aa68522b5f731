"""Fuzzes what the history reads from people and clients: moments, requests and pages."""

from contextlib import suppress
from datetime import UTC, datetime

import msgspec

from raftkv.backup.history.moments import parse_moment
from raftkv.backup.history.protocol import (
    Cursor,
    Field,
    Page,
    Place,
    PlanRewind,
    ReadState,
    Selection,
    Time,
    decode_request,
)
from raftkv.errors import InvalidRequest, ProtocolError, Unavailable
from tests.fuzz.checks import expect
from tests.fuzz.target import Target

NOW = datetime(2026, 3, 1, 12, tzinfo=UTC)


def run(data):
    """Check that each reader raises only its own errors, and that every moment fits into a request."""
    with suppress(InvalidRequest):
        request = decode_request(data)
        expect(decode_request(msgspec.msgpack.encode(request)) == request, "a request has changed")
    cursor = Cursor(ReadState(Place(1)))
    cursor.feed(b"id")
    with suppress(InvalidRequest, Unavailable, ProtocolError):
        cursor.feed(data)
    try:
        request = ReadState(parse_moment(data.decode(errors="replace"), NOW))
    except InvalidRequest:
        return
    expect(decode_request(msgspec.msgpack.encode(request)) == request, "a moment cannot be sent")


def seeds():
    """Return moments, a request and a page."""
    messages = PlanRewind(Time(5, ago=True), Selection((b"user:*",), 3)), Page([Field(b"name", b"value")], last=True)
    return [b"10m ago", b"1042.3", b"2:32:05.5 pm", b"2026-03-01T10:00+01:00", *map(msgspec.msgpack.encode, messages)]


TARGET = Target("history", run, seeds)
