"""Reloads a running node's TLS files when they change or SIGHUP asks. Other settings need a restart."""

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

from raftkv.errors import InvalidSettings
from raftkv.server.config.settings import NodeSettings
from raftkv.server.encryption.tls import NodeTls
from raftkv.support.events import EventLogger, event_logger
from raftkv.support.polling import polling_thread

EXPIRY_WARNING_DAYS: Final = 30
_POLL_SECONDS: Final = 1.0
_RETRY_POLLS: Final = 30
"""Unusable files are tried again, because a certificate may not have been valid yet."""
_KEPT: Final = "the previous certificates stay in use"


class TlsWatcher:
    """Reloads changed files once two polls have seen the same ones, because a renewal writes several."""

    def __init__(self, tls: NodeTls, events: EventLogger) -> None:
        self._tls = tls
        self._events = events
        self._seen = tls.loaded_versions
        self._attempts = 0

    def poll(self) -> None:
        """Look at the files, and reload them if it is time. Each change logs at most one failure."""
        tls, versions = self._tls, self._tls.versions()
        if versions != self._seen:
            self._seen, self._attempts = versions, 0
        elif versions != tls.loaded_versions:
            self._attempts += 1
            if self._attempts % _RETRY_POLLS == 1:
                try:
                    tls.reload()
                except InvalidSettings as error:
                    if self._attempts == 1:
                        self._events.error("tls_reload_failed", reason=f"{error}; {_KEPT}")
                else:
                    log_tls(tls, self._events, reloaded=True)


@contextmanager
def watching_tls(tls: NodeTls | None, events: EventLogger) -> Iterator[None]:
    """Log the certificate, and poll the files in a thread, so that a slow file system cannot stall the node."""
    if tls is None:
        yield
        return
    log_tls(tls, events, reloaded=False)
    with polling_thread(TlsWatcher(tls, events).poll, _POLL_SECONDS, "raftkv-tls-files"):
        yield


def reload_in_background(settings: NodeSettings, done: Callable[[str], object] = lambda failure: None) -> None:
    """Reload in another thread, so that a slow file system cannot stall the node.

    That thread then calls `done` with the reason for a failure, or with an empty string.
    """
    events = event_logger().bind(node=settings.name)

    def run() -> None:
        reason = ""
        try:
            reload_tls(settings)
        except InvalidSettings as error:
            reason = f"{error}; {_KEPT}"
            events.error("tls_reload_failed", reason=reason)
        finally:
            done(reason)

    threading.Thread(target=run, name="raftkv-reload", daemon=True).start()


def reload_tls(settings: NodeSettings) -> None:
    """Read the TLS files again, if the node has any.

    Raises:
        InvalidSettings: they are unusable. The previous ones stay in use.
    """
    events = event_logger().bind(node=settings.name)
    if settings.tls is None:
        reason = "SIGHUP reloads only TLS certificates, and this node has none; other settings need a restart"
        events.warning("nothing_to_reload", reason=reason)
    else:
        settings.tls.reload()
        log_tls(settings.tls, events, reloaded=True)


def log_tls(tls: NodeTls, events: EventLogger, *, reloaded: bool) -> None:
    """Log the certificate that is now in use, and anything about it that needs attention."""
    contexts = tls.contexts
    expires = _timestamp(contexts.expires_at)
    if reloaded:
        events.info("tls_reloaded", certificate=str(tls.cert), expires=expires)
    else:
        events.info("tls_loaded", certificate=str(tls.cert), expires=expires)
    for what, at_s in (
        ("the certificate", contexts.expires_at),
        ("a CA of the certificate's chain", contexts.ca_expires_at),
    ):
        if at_s is not None and at_s - time.time() < EXPIRY_WARNING_DAYS * 86_400:
            events.warning("tls_needs_attention", reason=f"{what} expires at {_timestamp(at_s)}; renew it")
    for host in contexts.uncovered_hosts:
        reason = f"the certificate is not valid for {host}, which this node advertises; connections to that host fail"
        events.warning("tls_needs_attention", reason=reason)
    if tls.optional:
        reason = "connections without TLS are still allowed; remove --tls-optional once all nodes and clients use TLS"
        events.warning("tls_needs_attention", reason=reason)


def _timestamp(unix_s: float) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(unix_s))
