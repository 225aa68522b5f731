"""Connects both sides of `--follow`, and starts a new full pass after each gap in the feed."""

import time
from collections.abc import Sequence
from contextlib import ExitStack, closing
from typing import Final

from raftkv.admin.cluster import Admin
from raftkv.admin.redis_import.follow.advice import continue_or_start_again
from raftkv.admin.redis_import.follow.claim import Claim
from raftkv.admin.redis_import.follow.console import Console
from raftkv.admin.redis_import.follow.early_writes import WriteCounters
from raftkv.admin.redis_import.follow.follower import FeedGap, Follower, UnannouncedChange, has_keys
from raftkv.admin.redis_import.follow.library_mirror import libraries_of
from raftkv.admin.redis_import.follow.live_source import open_live_source
from raftkv.admin.redis_import.follow.source_watch import SourceWatch
from raftkv.admin.reporter import Reporter
from raftkv.admin.transfer.report import ImportStopped, Summary
from raftkv.client import Client
from raftkv.client.direct import Unreachable
from raftkv.client.url import DATABASES, Settings
from raftkv.errors import RaftkvError

_RECONNECT_PAUSE_S: Final = 0.3
MAX_FAILED_PASSES: Final = 5
"""The import stops once this many full passes in a row have failed, and it has tried for the timeout."""
_BUFFER_LIMITS: Final = "check the source's log, and its client-output-buffer-limit and maxmemory-clients"
_HIDDEN_SETTING: Final = (
    "the source does not show its notify-keyspace-events, so the cutover will compare all keys; for a short pause, "
    "permit CLIENT TRACKING or CONFIG GET"
)


def follow_source(
    settings: Settings, admin: Admin, console: Console, timeout_s: float, clock_difference_s: float
) -> Summary:
    """Keep the cluster at `admin` equal to the source of `settings`, and return the result of the cutover."""
    reporter = admin.reporter
    with ExitStack() as stack:
        claim = None
        try:
            with open_live_source(settings, timeout_s, reporter) as source:
                run_id = source.info()["run_id"]
                if not source.is_feed_complete:
                    source.await_notification()
                    reporter.note(_HIDDEN_SETTING)
            clients, claim = claim_cluster(stack, admin, run_id, timeout_s)
            summary = _follow(settings, clients, claim, console, timeout_s, clock_difference_s, reporter)
        except ImportStopped:
            raise
        except (RaftkvError, KeyboardInterrupt) as error:
            advice = continue_or_start_again(reporter) if claim else "This run has copied nothing"
            raise ImportStopped(
                f"the import stopped before the cutover ({str(error) or 'it was interrupted'}); keep the programs on "
                f"the source. {advice}"
            ) from error
        if summary.problems:
            console.say(
                f"incomplete: the cluster has all but the data listed; remove the cause. "
                f"{continue_or_start_again(reporter)}"
            )
        else:
            console.say("finished: both sides are equal; point the programs at the cluster")
        return summary


def claim_cluster(stack: ExitStack, admin: Admin, run_id: str, timeout_s: float) -> tuple[list[Client[bytes]], Claim]:
    """Claim the cluster for the source's run `run_id` until `stack` ends. Also return a client for each database."""
    clients = [stack.enter_context(admin.client(db=db, timeout_s=timeout_s)) for db in range(DATABASES)]
    counters = stack.enter_context(closing(WriteCounters(clients[0], admin)))
    claim = stack.enter_context(closing(Claim(clients[0], counters, admin.reporter)))

    def is_empty() -> bool:
        groups = clients[0].groups().values()
        return not any(map(has_keys, clients)) and not any(map(libraries_of, groups))

    claim.begin(run_id, is_empty)
    return clients, claim


def _follow(
    settings: Settings,
    clients: Sequence[Client[bytes]],
    claim: Claim,
    console: Console,
    timeout_s: float,
    clock_difference_s: float,
    reporter: Reporter,
) -> Summary:
    is_verified = False
    watch, retries = SourceWatch(), _Retries(timeout_s)
    while True:
        follower = None
        try:
            with open_live_source(settings, timeout_s, reporter) as source:
                follower = Follower(source, clients, claim, console, reporter, watch)
                follower.copy_all()
                if not is_verified:
                    follower.verify(clock_difference_s)
                    is_verified = True
                return follower.follow()
        except FeedGap as gap:
            if isinstance(gap, UnannouncedChange):
                retries = _Retries(timeout_s)
            else:
                retries.check(follower, str(gap))
            console.say(f"{gap}; comparing all keys again")
        except Unreachable as error:
            retries.check(follower, f"{error}; {_BUFFER_LIMITS}" if follower else str(error))
            console.progress("lost the source", f"{error}; connecting again")
            time.sleep(_RECONNECT_PAUSE_S)


class _Retries:
    """Limits the attempts to connect to the source, and the full passes that fail."""

    def __init__(self, timeout_s: float) -> None:
        self._timeout_s = timeout_s
        self._connected_at_s = self._caught_up_at_s = time.monotonic()
        self._failed_passes = 0

    def check(self, follower: Follower | None, cause: str) -> None:
        """Count an attempt, which has no `follower` if it did not connect. Raise `RaftkvError` if it was the last."""
        now_s = time.monotonic()
        if follower is None:
            if now_s > self._connected_at_s + self._timeout_s:
                raise Unreachable(cause)
            return
        self._connected_at_s = now_s
        if follower.has_caught_up:
            self._caught_up_at_s, self._failed_passes = now_s, 0
            return
        self._failed_passes += 1
        if self._failed_passes >= MAX_FAILED_PASSES and now_s > self._caught_up_at_s + self._timeout_s:
            raise RaftkvError(f"{self._failed_passes} full passes in a row have failed: {cause}")
