"""The requests that reach an S3 store, and a store or proxy that fails or stalls."""

import asyncio
import itertools
import random
import threading

import pytest

from raftkv.backup.stores import transfers, urls
from raftkv.backup.stores.location import check_exists, locate
from raftkv_bench.systems.s3_server import _error, _Handler
from tests.backup.samples import backed_up, filled
from tests.waiting import DEADLINE_SECONDS

pytestmark = pytest.mark.long

DATA = random.Random(1).randbytes(2500)
FIRST_PAGE = b"""<Result><IsTruncated>true</IsTruncated><NextContinuationToken>next</NextContinuationToken>
<Contents><Key>app/first</Key><Size>1</Size></Contents></Result>"""
PROXY_404 = 404, b"no route"
PROXY_200 = 200, b"<html><body>down for maintenance</body></html>"


@pytest.fixture
def location(s3, monkeypatch):
    """Provide a directory with one file. Uploads have parts of 1,000 bytes, and botocore itself retries nothing."""
    monkeypatch.setenv("AWS_MAX_ATTEMPTS", "1")
    monkeypatch.setattr(urls, "S3_BLOCK_BYTES", 1000)
    s3.objects["app/file"] = DATA
    return locate("s3://backups/app")


def answer_next(s3, *replies):
    """Send these replies instead of executing the next requests."""
    waiting, execute = list(replies), s3.execute
    s3.execute = lambda *request: waiting.pop(0) if waiting else execute(*request)


def assert_fails(call, *arguments):
    with pytest.raises(OSError, match=r".") as raised:
        call(*arguments)
    assert not isinstance(raised.value, FileNotFoundError)


def test_each_small_operation_takes_one_request(s3, location):
    requests = []
    s3.deny = lambda method, query: requests.append(query.get("prefix", method))
    check_exists(location)
    assert location.child("new").names() == []
    location.put("small", b"data")
    assert location.get("small") == b"data"
    location.delete("small")
    with pytest.raises(FileNotFoundError):
        location.get("small")
    location.delete_if_empty()
    assert requests == ["app/", "app/new/", "PUT", "GET", "DELETE", "GET"]


def test_a_backup_only_lists_its_own_directory_and_writes(s3):
    requests = []
    s3.deny = lambda method, query: requests.append(query.get("prefix", method))
    backed_up("s3://backups/app/monday", filled().store)
    assert requests == ["app/monday/", "PUT", "PUT"]


def test_no_failure_of_any_page_is_an_empty_or_short_listing(s3, location, monkeypatch):
    monkeypatch.setattr(transfers, "RETRY_S", 0)
    for reply in PROXY_404, PROXY_200, (200, b""), _error(404, "NoSuchKey"), _error(403, "AccessDenied"), (502, b""):
        answer_next(s3, reply, reply, (200, FIRST_PAGE), reply)
        assert_fails(location.exists)
        assert_fails(location.names)
        assert_fails(location.names)
    answer_next(s3, (200, FIRST_PAGE))
    assert location.names() == ["first", "file"]


def test_a_listing_that_never_ends_is_an_error(s3, location):
    s3.execute = lambda *request: (200, FIRST_PAGE)
    assert_fails(location.names)


def test_a_404_is_no_empty_listing_through_a_chained_url(s3):
    location = locate("simplecache::s3://backups/app")
    assert location.names() == []
    answer_next(s3, PROXY_404)
    assert_fails(location.names)


def test_a_missing_bucket_is_not_empty(s3):
    location = locate("s3://bakcups/app")
    assert not location.exists()
    assert_fails(location.names)
    assert_fails(location.get, "file")
    assert_fails(location.delete, "file")


def test_a_store_may_create_its_bucket_at_the_first_write(s3):
    """SeaweedFS does that for an administrator."""
    answer_next(s3, _error(404, "NoSuchBucket"))
    assert len(backed_up("s3://backups/monday", filled().store).names()) == 2


@pytest.mark.parametrize("prefix", ["app/", "/app/"])
def test_a_double_slash_hides_no_file_whether_or_not_the_store_keeps_it(s3, prefix):
    s3.objects |= {prefix: b"", f"{prefix}file": b"data"}
    assert locate("s3://backups//app").names() == ["file"]


def test_a_large_upload_outlasts_the_usual_wait_for_a_reply(s3, monkeypatch):
    monkeypatch.setenv("AWS_MAX_ATTEMPTS", "1")
    monkeypatch.setattr("s3fs.S3FileSystem.read_timeout", 0.01)
    s3.deny = lambda method, query: threading.Event().wait(0.2)
    locate("s3://backups").put("large", bytes(1 << 20))
    assert len(s3.objects["large"]) == 1 << 20


def test_a_bare_404_means_missing_only_if_the_listing_agrees(s3, location):
    for call in location.get, location.read, location.delete:
        answer_next(s3, PROXY_404)
        assert_fails(call, "file")
    answer_next(s3, PROXY_404)
    with pytest.raises(FileNotFoundError):
        location.get("other")


def test_an_upload_that_only_a_proxy_has_answered_fails(s3, location):
    execute = s3.execute
    s3.execute = lambda method, key, query, body: (
        PROXY_200 if method == "POST" and "uploadId" in query else execute(method, key, query, body)
    )
    assert_fails(location.put, "new", DATA)
    assert s3.uploads == {}


def test_a_repeated_upload_sends_all_its_data_again(s3, location):
    answer_next(s3, _error(503, "SlowDown"))
    location.put("new", b"data")
    assert s3.objects["app/new"] == b"data"


def test_all_parts_but_the_last_have_one_size(s3, location):
    sizes = []

    def note_parts(method, query):
        if method == "POST" and "uploadId" in query:
            sizes.append([len(part) for part in s3.uploads[query["uploadId"]]])

    s3.deny = note_parts
    for last in 0, 1:
        chunks = [DATA[:size] for size in (700, 700, 2500, 100, last)]
        with location.create("new") as file:
            for chunk in chunks:
                file.write(chunk)
        assert s3.objects["app/new"] == b"".join(chunks)
    assert sizes == [[1000] * 4, [1000] * 4 + [1]]


@pytest.mark.parametrize("is_replaced", [False, True])
def test_a_broken_download_continues_only_with_the_same_file(location, monkeypatch, is_replaced):
    has_read = threading.Event()

    def send_half(handler):
        monkeypatch.setattr(_Handler, "do_GET", _Handler.respond)
        tag = b"old" if is_replaced else b"tag"
        handler.wfile.write(b'HTTP/1.1 200 OK\r\nContent-Length: 2500\r\nETag: "%s"\r\n\r\n%s' % (tag, DATA[:1250]))
        has_read.wait(DEADLINE_SECONDS)
        handler.close_connection = True

    monkeypatch.setattr(_Handler, "do_GET", send_half)
    with location.read("file") as file:
        assert file.read(10) == DATA[:10]
        has_read.set()
        if is_replaced:
            assert_fails(file.read, 5000)
        else:
            assert file.read(5000) == DATA[10:]


@pytest.mark.parametrize("step", ["handle_expect_100", "do_PUT"])
def test_an_upload_that_the_store_does_not_read_is_given_up(s3, monkeypatch, step):
    released = threading.Event()
    monkeypatch.setattr(transfers, "STALL_S", 1.0)
    monkeypatch.setattr(_Handler, step, lambda handler: released.wait(DEADLINE_SECONDS))
    with pytest.raises(TimeoutError):
        locate("s3://backups/app").put("new", bytes(urls.S3_BLOCK_BYTES))
    released.set()


def test_a_request_that_progresses_has_no_time_limit(s3, monkeypatch):
    monkeypatch.setattr(transfers, "STALL_S", 0.002)
    monkeypatch.setattr("raftkv.backup.stores.s3_requests._POLL_S", 0.001)
    steps = threading.Semaphore(0)
    bucket = locate("s3://backups", on_progress=steps.release)._requests
    request = asyncio.to_thread(lambda: all(steps.acquire(timeout=DEADLINE_SECONDS) for _ in range(20)))
    assert bucket.run(request, itertools.count(1).__next__)
