"""An S3 server on loopback with one bucket, for the real s3fs. It keeps connections open, and checks no signature."""

import os
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import count
from urllib.parse import parse_qsl, unquote, urlsplit

from raftkv.net.loopback import HOST

BUCKET = "backups"


class S3Server(ThreadingHTTPServer):
    """`objects` maps keys to data, and `uploads` maps the ids of unfinished uploads to their parts.

    `deny(method, query)` is called for each request, which gets AccessDenied if it returns true. Each request first
    waits for `delay_s`.
    """

    request_queue_size = 128

    def __init__(self) -> None:
        super().__init__((HOST, 0), _Handler)
        self.objects: dict[str, bytes] = {}
        self.uploads: dict[str, list[bytes]] = {}
        self.upload_ids = count()
        self.delay_s = 0.0
        self.deny: Callable[[str, dict[str, str]], bool] = lambda method, query: False

    def handle_error(self, request: object, client_address: object) -> None:
        """Print nothing when a client is killed."""

    def execute(self, method: str, key: str, query: dict[str, str], body: bytes) -> tuple[int, bytes]:
        """Return the status and the body of the reply."""
        if not key:
            return 200, self._listing(query.get("prefix", ""))
        if "uploads" in query:
            self.uploads[upload := str(next(self.upload_ids))] = []
            return 200, f"<Result><UploadId>{upload}</UploadId></Result>".encode()
        match method, query.get("uploadId"):
            case "PUT", None:
                self.objects[key] = body
            case "PUT", str(upload):
                self.uploads[upload].append(body)
            case "POST", str(upload):
                self.objects[key] = b"".join(self.uploads.pop(upload))
                return 200, b"<Result></Result>"
            case "DELETE", None:
                self.objects.pop(key, None)
            case "DELETE", str(upload):
                del self.uploads[upload]
            case _:
                return (200, self.objects[key]) if key in self.objects else _error(404, "NoSuchKey")
        return 200, b""

    def _listing(self, prefix: str) -> bytes:
        rows = set()
        for key, data in self.objects.copy().items():
            if key.startswith(prefix):
                name, slash, _ = key.removeprefix(prefix).partition("/")
                file = f"<Contents><Key>{key}</Key><Size>{len(data)}</Size></Contents>"
                rows.add(f"<CommonPrefixes><Prefix>{prefix}{name}/</Prefix></CommonPrefixes>" if slash else file)
        return f"<Result><KeyCount>{len(rows)}</KeyCount>{''.join(sorted(rows))}</Result>".encode()


def _error(status: int, code: str) -> tuple[int, bytes]:
    return status, f"<Error><Code>{code}</Code><Message>{code}</Message></Error>".encode()


class _Handler(BaseHTTPRequestHandler):
    server: S3Server
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def log_message(self, format: str, *arguments: object) -> None:
        """Print nothing."""

    def respond(self) -> None:
        time.sleep(self.server.delay_s)
        url = urlsplit(self.path)
        bucket, _, key = unquote(url.path[1:]).partition("/")
        query = dict(parse_qsl(url.query, keep_blank_values=True))
        sent = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if bucket != BUCKET:
            status, body = _error(404, "NoSuchBucket")
        elif self.server.deny(self.command, query):
            status, body = _error(403, "AccessDenied")
        else:
            status, body = self.server.execute(self.command, key, query, sent)
        if status == 200 and "Range" in self.headers:
            first, last = map(int, self.headers["Range"].removeprefix("bytes=").split("-"))
            status, body = 206, body[first : last + 1]
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("ETag", '"tag"')
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = respond  # noqa: N815 - http.server calls these


@contextmanager
def running_s3() -> Iterator[S3Server]:
    """Run a server in threads of this process."""
    with S3Server() as server:
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()


def client_environment(port: int, inherited: Mapping[str, str]) -> dict[str, str]:
    """Return `inherited`, changed so that an S3 client knows only the server at `port`, and none of the user's keys."""
    kept = {
        name: value
        for name, value in inherited.items()
        if not name.upper().startswith(("AWS_", "FSSPEC_")) and not name.upper().endswith("_PROXY")
    }
    return kept | {
        "AWS_ENDPOINT_URL": f"http://{HOST}:{port}",
        "AWS_ACCESS_KEY_ID": "test",
        "AWS_SECRET_ACCESS_KEY": "test",
        "AWS_DEFAULT_REGION": "us-east-1",
        "AWS_EC2_METADATA_DISABLED": "true",
        "AWS_CONFIG_FILE": os.devnull,
        "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
        "FSSPEC_CONFIG_DIR": os.devnull,
    }
