"""A source that can be followed: one run of a single primary that announces its changes."""

from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from typing import Any, Final

from raftkv.admin.redis_import.connection import SourceConnection
from raftkv.admin.redis_import.follow.advice import start_again
from raftkv.admin.redis_import.follow.feed import Feed
from raftkv.admin.redis_import.server_info import ServerInfo, write_commands
from raftkv.admin.redis_import.source import Source
from raftkv.admin.reporter import Reporter
from raftkv.admin.transfer.report import ImportStopped
from raftkv.client.direct import Argument, Unreachable
from raftkv.client.url import Settings
from raftkv.errors import ReplyError

PLAIN_IMPORT: Final = "stop the source's writers and use the plain import, without --follow"
FIRST_NOTIFICATION_S: Final = 5.0
_NEEDED: Final = (("PING",), ("TIME",), ("INFO", "server"), ("COMMAND",), ("FUNCTION", "LIST"), ("SELECT", 0))
_NO_FEED: Final = (
    "it allows no CLIENT TRACKING, and does not send all keyspace notifications. Permit `+client|tracking`, or set "
    "notify-keyspace-events to EA and permit `+psubscribe &__keyevent@*`"
)


def _unsuitable(reason: str) -> ImportStopped:
    return ImportStopped(f"the source cannot be followed: {reason}. Otherwise {PLAIN_IMPORT}")


class _Connection(SourceConnection):
    """Treats a server that is loading, or busy with a script, as one that does not answer. No key is at fault."""

    def pipeline(self, commands: Sequence[Sequence[Argument]]) -> list[Any]:
        return _unless_busy(super().pipeline(commands))

    def each(self, commands: Sequence[bytes], keys: Sequence[bytes]) -> list[Any]:
        return _unless_busy(super().each(commands, keys))


def _unless_busy(replies: list[Any]) -> list[Any]:
    for reply in replies:
        if isinstance(reply, ReplyError) and reply.code in ("BUSY", "LOADING"):
            raise Unreachable(str(reply))
    return replies


class LiveSource:
    """The connection that reads `keys`, and the `feed`.

    Attributes:
        is_feed_complete: False if the source hides which classes of notifications it sends.
    """

    def __init__(self, keys: Source, feed: Feed, reporter: Reporter) -> None:
        self._reporter = reporter
        self.keys = keys
        self.feed = feed
        self.write_commands = write_commands(keys)
        self.is_feed_complete = feed.is_tracking or self._check_notifications()

    def await_notification(self) -> None:
        """Refuse a source that sends none."""
        if not self.feed.heard.wait(FIRST_NOTIFICATION_S):
            raise _unsuitable(_NO_FEED)

    def info(self) -> ServerInfo:
        """Return the source's INFO, after checking that it can still be followed."""
        if not self.feed.is_tracking:
            self.is_feed_complete &= self._check_notifications()
        info = ServerInfo(self.keys.call("INFO", "server", "replication", "stats", "commandstats"))
        _check_role(info, self._reporter)
        return info

    def _check_notifications(self) -> bool:
        """Refuse a setting that omits notifications. Return False if the setting cannot be read."""
        setting = self.keys.optional("CONFIG", "GET", "notify-keyspace-events")
        if setting and not set(b"EA") <= set(setting[1]):
            raise _unsuitable(_NO_FEED)
        return bool(setting)


@contextmanager
def open_live_source(settings: Settings, timeout_s: float, reporter: Reporter) -> Iterator[LiveSource]:
    """Connect to the source and start its feed. Raises `Unreachable`, or `ImportStopped` if it is unsuitable."""
    with _Connection(settings, timeout_s) as reading, _Connection(settings, timeout_s) as listening:
        keys = Source(reading)
        keys.log_in()
        _check_commands(keys, reporter)
        listening.log_in()
        try:
            feed = Feed(listening, timeout_s)
        except ReplyError as error:
            raise _unsuitable(_NO_FEED) from error
        with closing(feed):
            yield LiveSource(keys, feed, reporter)


def _check_commands(source: Source, reporter: Reporter) -> None:
    _check_role(ServerInfo(source.optional("INFO") or b""), reporter)
    if not source.has_expire_time:
        raise _unsuitable("it refuses PEXPIRETIME. Use Redis 7.0 or later, and a user with `~* +@read`")
    for request, reply in zip(_NEEDED, source.pipeline(_NEEDED), strict=True):
        if isinstance(reply, ReplyError):
            raise _unsuitable(f"it refuses {request[0]} ({reply}). Permit that command")
    if b"cmdstat_" not in source.call("INFO", "commandstats"):
        raise _unsuitable("its INFO has no commandstats. Name the server itself, and not a proxy")


def _check_role(info: ServerInfo, reporter: Reporter) -> None:
    if info["cluster_enabled"] == "1":
        raise ImportStopped(f"a Redis Cluster cannot be followed; {PLAIN_IMPORT}, for each primary")
    if info["role"] == "slave":
        raise ImportStopped(
            f"the source cannot be followed: it is a replica. Follow its primary, "
            f"{info['master_host']}:{info['master_port']}, or {PLAIN_IMPORT}. A move cannot continue from another "
            f"server, so if one has begun, discard its copy first. {start_again(reporter)}"
        )
