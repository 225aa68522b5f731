"""Which failures of an S3 store are repeated, for how long, and how they are reported."""

import asyncio
import gc
from concurrent.futures import Future

import pytest

from raftkv.backup.continuous.catalog import Catalog
from raftkv.backup.stores.location import is_archived, limit_retries, locate, reported
from raftkv.backup.stores.transfers import BRIEF_RETRY_S, RETRY_S
from raftkv.errors import BackupError
from raftkv_bench.systems.s3_server import _error, _Handler
from tests.backup.continuous.model import Cluster
from tests.backup.s3_server import pausing_clock
from tests.waiting import DEADLINE_SECONDS

pytestmark = pytest.mark.long

UNAVAILABLE = _error(503, "ServiceUnavailable")
CHECKSUM_SETTING = "AWS_REQUEST_CHECKSUM_CALCULATION"


@pytest.fixture
def clock(monkeypatch):
    return pausing_clock(monkeypatch)


@pytest.fixture
def location(s3, clock, monkeypatch):
    """Provide a directory for which botocore itself retries nothing."""
    monkeypatch.setenv("AWS_MAX_ATTEMPTS", "1")
    return locate("s3://backups/app")


def failure_of(call, *arguments):
    with pytest.raises(BackupError) as raised, reported("the store", "use"):
        call(*arguments)
    return raised.value


def test_every_request_outlasts_a_series_of_transient_errors(s3, location):
    transient = [UNAVAILABLE, _error(500, "InternalError"), (502, b""), (504, b""), (429, b"")]
    waiting, execute = [*transient, _error(400, "RequestTimeout"), None] * 3, s3.execute
    s3.execute = lambda *request: waiting.pop(0) or execute(*request)
    location.put("file", b"data")
    assert (location.names(), location.get("file")) == (["file"], b"data")
    waiting += [*transient[:3], None]
    location.delete("file")
    assert (waiting, s3.objects) == ([], {})


@pytest.mark.parametrize(("brief", "limit_s"), [(False, RETRY_S), (True, BRIEF_RETRY_S)])
def test_retries_end_at_their_limit_with_the_code_of_the_store(s3, location, clock, brief, limit_s):
    s3.execute = lambda *request: UNAVAILABLE
    assert "ServiceUnavailable" in str(failure_of(limit_retries(location, brief=brief).child("log").names))
    assert clock.slept_s == pytest.approx(limit_s, abs=0.01)


def test_a_deletion_is_repeated_only_briefly(s3, location, clock):
    s3.execute = lambda *request: UNAVAILABLE
    failure_of(location.delete, "file")
    assert clock.slept_s == pytest.approx(BRIEF_RETRY_S, abs=0.01)


@pytest.mark.parametrize(("pick", "limit_s"), [(min, BRIEF_RETRY_S), (max, BRIEF_RETRY_S + RETRY_S)])
def test_only_the_newest_manifest_is_retried_for_long(s3, location, clock, pick, limit_s):
    cluster = Cluster()
    cluster.bucket.root = location
    for _ in range(2):
        cluster.segments(1)
        cluster.back_up()
    failing, execute = pick(Catalog(location, None).manifests), s3.execute
    s3.execute = lambda *request: UNAVAILABLE if f"{failing}/manifest" in str(request) else execute(*request)
    assert Catalog(location, None).unanswered == [failing]
    assert clock.slept_s == pytest.approx(limit_s, abs=0.01)


def test_mutant_every_manifest_counts_as_superseded(s3, location, clock, monkeypatch):
    monkeypatch.setattr(Catalog, "_is_superseded", lambda catalog, backup: True)
    with pytest.raises(AssertionError):
        test_only_the_newest_manifest_is_retried_for_long(s3, location, clock, max, BRIEF_RETRY_S + RETRY_S)


def test_a_caller_that_has_stopped_sends_no_further_request(s3):
    """An abandoned start would write its claim later, and fence the running instance."""
    reasons, execute = [], s3.execute
    s3.execute = lambda *request: execute(*request) if reasons else _error(409, "OperationAborted")
    location = limit_retries(locate("s3://backups"), is_stopping=lambda: bool(reasons), on_retry=reasons.append)
    failure_of(location.put, "claim", b"")
    assert s3.objects == {}


def test_a_broken_connection_is_retried_for_long_only_if_the_store_has_answered(location, clock, monkeypatch):
    monkeypatch.setattr("raftkv.backup.stores.s3_requests._LONGEST_PAUSE_S", RETRY_S)
    monkeypatch.setattr(_Handler, "do_GET", lambda handler: setattr(handler, "close_connection", True))
    failure_of(location.names)
    assert clock.slept_s == pytest.approx(BRIEF_RETRY_S, abs=0.01)
    location.put("file", b"")
    failure_of(location.names)
    assert clock.slept_s == pytest.approx(BRIEF_RETRY_S + RETRY_S, abs=0.01)


def test_a_refusal_fails_at_once_and_keeps_its_code(s3, location, clock):
    refusals = {"InvalidAccessKeyId": 403, "InvalidObjectState": 403, "NoSuchBucket": 404, "NotImplemented": 501}
    for code, status in refusals.items():
        reply = status, f"<Error><Code>{code}</Code><Message>No.</Message></Error>".encode()
        s3.execute = lambda *request, reply=reply: reply
        error = failure_of(location.get, "file")
        assert str(error).count(code) == 1
        assert is_archived(error) == (code == "InvalidObjectState")
    assert clock.slept_s == 0


def test_only_an_upload_with_a_checksum_names_that_setting(s3, location, monkeypatch):
    s3.execute = lambda *request: _error(403, "SignatureDoesNotMatch")
    assert CHECKSUM_SETTING in str(failure_of(location.put, "file", b"data"))
    assert CHECKSUM_SETTING not in str(failure_of(location.names))
    monkeypatch.setenv(CHECKSUM_SETTING, "when_required")
    assert CHECKSUM_SETTING not in str(failure_of(location.put, "file", b"data"))


def test_a_client_that_is_collected_on_another_event_loop_closes_on_its_own(s3, monkeypatch):
    locations, closed_on = [locate("s3://backups")], Future()
    locations[0].names()
    own_loop, client = locations[0]._system.loop, locations[0]._system.s3
    close = client.__aexit__

    async def note_loop(*arguments):
        closed_on.set_result(asyncio.get_running_loop())
        await close(*arguments)

    async def collect():
        locations.clear()
        gc.collect()
        return await asyncio.wait_for(asyncio.wrap_future(closed_on), DEADLINE_SECONDS)

    monkeypatch.setattr(client, "__aexit__", note_loop)
    assert asyncio.run(collect()) is own_loop
