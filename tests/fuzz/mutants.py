"""Mutants that the fuzz targets must detect. Each removes one check from a parser."""

from __future__ import annotations

import base64
import contextlib
import re
import zlib
from collections.abc import Callable
from dataclasses import dataclass

import msgspec
import pytest

from raftkv.client import raw_replies
from raftkv.codec import peer_messages, resp, wal_record
from raftkv.codec.frames import FrameDecoder
from raftkv.kv import state_machine
from raftkv.kv.acl import rules as acl_rules
from raftkv.kv.algorithms import glob
from raftkv.kv.commands import leases, table
from raftkv.kv.rdb import format
from raftkv.lua import process
from raftkv.objects.syncobj import admin_protocol
from raftkv.server import http, settings
from raftkv.storage import founder_record
from raftkv.storage.state.snapshot_staging import Staging
from raftkv.storage.wal.index import LogGap, LogIndex
from raftkv.text import terminal
from raftkv_cli.config import file
from tests.fuzz import backups


@dataclass(frozen=True)
class Fault:
    """A mutant for the fuzz target `target`. `plant` patches the product for the duration of a test."""

    target: str
    name: str
    plant: Callable[[pytest.MonkeyPatch], None]


def _decode_raw(data, version):
    return table._decoders[version].decode(data)


def _unchecked_lengths(patch: pytest.MonkeyPatch) -> None:
    """Make the fast path accept an argument regardless of its announced length."""

    class AnyLine:
        def __ne__(self, other: object) -> bool:
            return False

        __hash__ = None  # type: ignore[assignment]

        def __eq__(self, other: object) -> bool:
            return True

    patch.setattr(resp, "_BULK_LINES", [AnyLine()] * 4097)


def _selectors_not_described(patch: pytest.MonkeyPatch) -> None:
    """Leave a user's selectors out of its description."""
    describe = acl_rules.describe
    patch.setattr(acl_rules, "describe", lambda user: describe(user).partition(b" (")[0])


def _hosts_not_checked(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(settings, "_HOST", re.compile(".+", re.DOTALL))
    patch.setattr(settings, "is_name", lambda host: True)


def _holes_are_taken(patch: pytest.MonkeyPatch) -> None:
    """Make the log index accept an entry after a gap."""
    right = LogIndex._cut

    def cut(self: LogIndex, index: int) -> None:
        with contextlib.suppress(LogGap):
            right(self, index)

    patch.setattr(LogIndex, "_cut", cut)


def _payloads_without_a_bound(patch: pytest.MonkeyPatch) -> None:
    """Make the frame decoder ignore its payload limit."""
    patch.setattr(
        FrameDecoder, "max_payload_bytes", property(lambda decoder: 1 << 62, lambda decoder, most: None), raising=False
    )


def _skipped_data_is_kept(patch: pytest.MonkeyPatch) -> None:
    """Make the request parser buffer a request that it has refused."""
    patch.setattr(resp.RequestParser, "_suspend_request", lambda parser, data, position: position)


def _login_unchecked(head, address):
    found = http._BASIC.search(head)
    return found and http.Login(*base64.b64decode(found[1]).partition(b":")[::2], address)


FAULTS = (
    Fault("scripts", "errors_are_assumed_to_be_text", lambda patch: patch.setattr(process, "_line", bytes.decode)),
    Fault("requests", "lengths not compared", _unchecked_lengths),
    Fault("oversized", "skipped data is kept", _skipped_data_is_kept),
    Fault("answers", "numbers not checked", lambda patch: patch.setattr(raw_replies, "_integer", int)),
    Fault("frames", "no bound on a payload", _payloads_without_a_bound),
    Fault(
        "handshake", "proofs not compared", lambda patch: patch.setattr("hmac.compare_digest", lambda one, other: True)
    ),
    Fault(
        "values",
        "errors not translated",
        lambda patch: patch.setattr("tests.fuzz.values.decode_message", peer_messages._decoder.decode),
    ),
    Fault(
        "batches", "errors not translated", lambda patch: patch.setattr(state_machine, "decode_applied", _decode_raw)
    ),
    Fault(
        "records",
        "a snapshot not compared with its record",
        lambda patch: patch.setattr(
            "tests.fuzz.records.record_snapshot", lambda found: wal_record._snapshot_decoder.decode(found.payload)
        ),
    ),
    Fault(
        "founder",
        "decoding errors escape",
        lambda patch: patch.setattr(founder_record, "ValueError", KeyError, raising=False),
    ),
    Fault("log", "holes are taken", _holes_are_taken),
    Fault(
        "state",
        "files not verified",
        lambda patch: patch.setattr(Staging, "_verify", lambda self, number, info, handle: None),
    ),
    Fault(
        "coordination",
        "a number's range not checked",
        lambda patch: patch.setattr(leases, "number", lambda data, *limits: int(data) if data.isdigit() else 100),
    ),
    Fault("http_login", "bad base64 not caught", lambda patch: patch.setattr(http, "login_of", _login_unchecked)),
    Fault("acl_rules", "selectors not described", _selectors_not_described),
    Fault(
        "backups", "pages not validated", lambda patch: patch.setattr(backups, "decode_page", msgspec.msgpack.decode)
    ),
    Fault("written", "nothing escaped", lambda patch: patch.setattr(terminal, "_escaped", lambda character: character)),
    Fault("texts", "a host not checked", _hosts_not_checked),
    Fault(
        "settings",
        "types not compared",
        lambda patch: patch.setattr(
            file, "_value", lambda setting, value, found, reading: setting.type(value, setting, reading)
        ),
    ),
    Fault(
        "dumps",
        "a length not compared",
        lambda patch: patch.setattr(format, "_slice", lambda data, at, size: data[at : at + size]),
    ),
    Fault(
        "admin", "unpacked without a bound", lambda patch: patch.setattr(admin_protocol, "_unpacked", zlib.decompress)
    ),
    Fault(
        "patterns",
        "a set written out",
        lambda patch: patch.setattr(
            glob, "_one_of", lambda members: b"".join(b"\\x%02x" % member for member in sorted(members))
        ),
    ),
)
