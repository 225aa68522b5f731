"""Makes single requests to S3, with retries and a limit on the time without progress.

s3fs supplies the credentials, the configuration and the event loop. Its own read timeout begins only once a request has
been sent, so it does not end an upload that the store has stopped reading. botocore retries within each attempt,
but how often depends on its version.

A request is retried for 30 seconds after HTTP 408, 429, 500, 502, 503 or 504, a code such as SlowDown or
RequestTimeout, or a refused or broken connection. A connection is retried for only 2 seconds if no request has
succeeded yet, because the endpoint may be wrong. Deletions, and reads of older backups' manifests, also get only 2
seconds. A wrong key, a denied request, a missing bucket and an archived file are not retried.

With a current aiobotocore, a request is also repeated if the store stays silent for 15 seconds after it was sent, or
for 55 seconds after an upload of 256 KiB or more. If a store accepts requests and never answers, a command therefore
warns after about 45 seconds, and ends after about 135.
"""

import asyncio
import random
import time
from collections.abc import Callable, Coroutine
from concurrent.futures import wait
from io import BytesIO
from typing import Any, Final

import s3fs
from botocore.exceptions import ConnectTimeoutError, EndpointConnectionError, ProxyConnectionError

from raftkv.backup.stores import transfers
from raftkv.backup.stores.store_errors import describe, s3_error_code, s3_failure, s3_status
from raftkv.support import polling

_LARGE_UPLOAD_BYTES: Final = 256 << 10
_LARGE_UPLOAD_REPLY_S: Final = 55.0
"""Less than a stall, so that the upload is repeated if its reply was lost."""
_POLL_S: Final = 0.25
_FIRST_PAUSE_S: Final = 0.1
_LONGEST_PAUSE_S: Final = 2.0
_TRANSIENT_STATUSES: Final = (408, 429, 500, 502, 503, 504)
_TRANSIENT_CODES: Final = ("SlowDown", "InternalError", "RequestTimeout", "OperationAborted", "ThrottlingException")
_CLEAN_UP_METHODS: Final = ("delete_object", "abort_multipart_upload")
"""Their failure only leaves garbage, so they must not delay a start or an exit."""
_NOT_CONNECTED: Final = (ConnectTimeoutError, EndpointConnectionError, ProxyConnectionError)


class Bucket:
    """The requests to one bucket. They block, and are thread-safe."""

    def __init__(self, system: Any, name: str, on_progress: transfers.OnProgress, retries: transfers.Retries) -> None:
        system.retries = 1  # s3fs would repeat an upload without rewinding its body
        self._system = system
        self._name = name
        self._retries = retries
        self._on_progress = on_progress
        self._stall_s = max(transfers.STALL_S, system.config_kwargs.get("read_timeout") or 0)
        self.loop: asyncio.AbstractEventLoop = system.loop

    def call(self, method: str, body: bytes | None = None, **parameters: object) -> dict[str, Any]:
        """Return the reply to botocore's `method`. Raises `FileNotFoundError` only for the code NoSuchKey."""
        first_failure_s, pause_s = None, _FIRST_PAUSE_S
        while True:
            try:
                return self._call_once(method, body, parameters)
            except Exception as error:
                first_failure_s = first_failure_s or time.monotonic()
                left_s = first_failure_s + self._retry_s(method, error) - time.monotonic()
                if left_s <= 0:
                    raise
                self._retries.on_retry(describe(error))
                if not self._pause(min(left_s, random.uniform(pause_s / 2, pause_s))):
                    raise
            pause_s = min(2 * pause_s, _LONGEST_PAUSE_S)

    def _retry_s(self, method: str, error: Exception) -> float:
        """Return how long to repeat a request that fails with `error`."""
        is_brief = self._retries.brief or method in _CLEAN_UP_METHODS
        limit_s = transfers.BRIEF_RETRY_S if is_brief else transfers.RETRY_S
        code, is_throttled = s3_error_code(error), "reduce your request rate" in str(error)
        if is_throttled or s3_status(error) in _TRANSIENT_STATUSES or code in _TRANSIENT_CODES:
            return limit_s
        if is_connection_error(error):  # an endpoint that has never answered may be mistyped
            return limit_s if self._system.has_answered else transfers.BRIEF_RETRY_S
        return transfers.BRIEF_RETRY_S if code == "XAmzContentSHA256Mismatch" else 0.0

    def _pause(self, pause_s: float) -> bool:
        """Wait, and return whether the caller still wants the request."""
        while pause_s > 0 and not self._retries.is_stopping():
            polling.sleep(min(pause_s, _POLL_S))
            pause_s -= _POLL_S
        return not self._retries.is_stopping()

    def _call_once(self, method: str, body: bytes | None, parameters: dict[str, object]) -> dict[str, Any]:
        stream = BytesIO(body or b"")
        if body is not None:
            parameters = parameters | {"Body": stream}
        # A completion may take minutes. S3 sends spaces meanwhile, and the read timeout notices if they stop.
        is_limited = method != "complete_multipart_upload"
        try:
            reply: dict[str, Any] = self.run(self._request(method, parameters), stream.tell, is_limited=is_limited)
        except FileNotFoundError as error:
            if s3_error_code(error) == "NoSuchKey":
                raise
            raise s3_failure(error) from error.__cause__
        self._system.has_answered = True
        return reply

    async def _request(self, method: str, parameters: dict[str, object]) -> Any:
        if "Body" in parameters and "read_timeout" not in self._system.config_kwargs:
            client = await self._system.set_session()
            client.meta.events.register("before-parameter-build.s3", _allow_for_buffers, unique_id=__name__)
        try:
            return await self._system._call_s3(method, self._system.req_kw, Bucket=self._name, **parameters)
        except TimeoutError as error:
            if s3_error_code(error):  # asyncio would copy this type without its cause, which has the code
                raise OSError(str(error)) from error.__cause__
            raise

    def run[Result](
        self, request: Coroutine[Any, Any, Result], sent: Callable[[], int] = lambda: 0, *, is_limited: bool = True
    ) -> Result:
        """Run `request` on the event loop. Raises `TimeoutError` if the count of bytes in `sent` stops changing."""
        future = asyncio.run_coroutine_threadsafe(request, self.loop)
        last_sent, idle_s = 0, 0.0
        try:
            while not wait([future], _POLL_S).done:
                idle_s += _POLL_S
                if sent() != last_sent:
                    last_sent, idle_s = sent(), 0.0
                    self._on_progress()
                elif is_limited and idle_s >= self._stall_s:
                    raise transfers.stalled(self._stall_s)
        finally:
            future.cancel()
        result = future.result()
        self._on_progress()
        return result


def _allow_for_buffers(params: dict[str, Any], context: dict[str, Any], **_: object) -> None:
    """Wait longer for the reply to a large upload. On a slow link, megabytes are still in buffers when the wait begins."""
    body = params.get("Body")
    if isinstance(body, BytesIO) and len(body.getvalue()) >= _LARGE_UPLOAD_BYTES:
        context["read_timeout"] = _LARGE_UPLOAD_REPLY_S


def is_connection_error(error: Exception) -> bool:
    """Return whether the connection was refused or broke. A stalled request does not count: it has had its time."""
    return type(error) is not TimeoutError and isinstance(error, (*_NOT_CONNECTED, *s3fs.core.S3_RETRYABLE_ERRORS))
