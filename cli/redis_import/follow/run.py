"""Connects both sides of `--follow`, and starts a new full pass after each gap in the feed."""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import ExitStack, closing
from typing import Final

import click

from raftkv import connect
from raftkv.client import Client
from raftkv.client.direct import Unreachable
from raftkv.client.url import DATABASES, Settings
from raftkv.errors import RaftkvError
from raftkv_cli.config.server_option import client_settings, url_of
from raftkv_cli.data.report import Summary, print_notes
from raftkv_cli.progress import interrupt_on_sigterm
from raftkv_cli.redis_import.follow.claim import Claim
from raftkv_cli.redis_import.follow.console import Console
from raftkv_cli.redis_import.follow.early_writes import WriteCounters
from raftkv_cli.redis_import.follow.follower import FeedGap, Follower, has_keys
from raftkv_cli.redis_import.follow.library_mirror import libraries_of
from raftkv_cli.redis_import.follow.live_source import open_live_source

_RECONNECT_PAUSE_S: Final = 0.3
_HIDDEN_SETTING: Final = (
    "the source does not show its notify-keyspace-events, so the cutover will compare all keys; for a short pause, "
    "permit CLIENT TRACKING or CONFIG GET"
)


def follow_source(
    settings: Settings, server: str, timeout_s: float, clock_difference_s: float, *, as_json: bool
) -> Summary:
    """Keep the cluster at `server` equal to the source of `settings`, and return the result of the cutover."""
    with interrupt_on_sigterm(), closing(Console(as_json=as_json)) as console, ExitStack() as stack:
        try:
            with open_live_source(settings, timeout_s) as source:
                run_id = source.info()["run_id"]
                if not source.is_feed_complete:
                    source.await_notification()
                    print_notes([_HIDDEN_SETTING])
            clients, claim = claim_cluster(stack, server, run_id, timeout_s)
            summary = _follow(settings, clients, claim, console, timeout_s, clock_difference_s)
        except (RaftkvError, KeyboardInterrupt) as error:
            raise click.ClickException(
                f"the import stopped before the cutover ({str(error) or 'it was interrupted'}); keep the programs on "
                "the source, and run this again to continue"
            ) from error
        if summary.problems:
            console.say("incomplete: the cluster has all but the data listed; remove the cause, and run this again")
        else:
            console.say("finished: both sides are equal; point the programs at the cluster")
        return summary


def claim_cluster(stack: ExitStack, server: str, run_id: str, timeout_s: float) -> tuple[list[Client[bytes]], Claim]:
    """Claim the cluster for the source's run `run_id` until `stack` ends. Also return a client for each database."""
    clients = [stack.enter_context(connect(url_of(server), db=db, timeout=timeout_s)) for db in range(DATABASES)]
    counters = stack.enter_context(closing(WriteCounters(clients[0], client_settings(server))))
    claim = stack.enter_context(closing(Claim(clients[0], counters)))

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
) -> Summary:
    is_verified = False
    lost_at_s: float | None = None
    while True:
        try:
            with open_live_source(settings, timeout_s) as source:
                lost_at_s = None
                follower = Follower(source, clients, claim, console)
                follower.copy_all()
                if not is_verified:
                    follower.verify(clock_difference_s)
                    is_verified = True
                return follower.follow()
        except FeedGap as gap:
            console.say(f"{gap}; comparing all keys again")
        except Unreachable as error:
            lost_at_s = lost_at_s or time.monotonic()
            if time.monotonic() > lost_at_s + timeout_s:
                raise
            console.progress("lost the source", f"{error}; connecting again")
            time.sleep(_RECONNECT_PAUSE_S)
