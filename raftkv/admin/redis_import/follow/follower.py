"""Follows the source for as long as its feed has no gap: a full pass, a verification, rounds, and the cutover.

Invariant: after the full pass, a key differs only if the feed has its name, its copy has failed, or it is a stream with
other consumer groups. A round copies the first and the last kind. So after a round during which the source ran no write,
only failed keys differ.
"""

import time
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain
from typing import Final

from raftkv.admin.redis_import.collections import split_page
from raftkv.admin.redis_import.follow.advice import continue_or_start_again, start_again
from raftkv.admin.redis_import.follow.claim import Claim
from raftkv.admin.redis_import.follow.console import Console
from raftkv.admin.redis_import.follow.large_keys import HashCache
from raftkv.admin.redis_import.follow.library_mirror import copy_libraries
from raftkv.admin.redis_import.follow.live_source import PLAIN_IMPORT, LiveSource
from raftkv.admin.redis_import.follow.mirror import Mirror
from raftkv.admin.redis_import.follow.problems import Problem, report_problems
from raftkv.admin.redis_import.follow.source_watch import SourceWatch
from raftkv.admin.redis_import.server_info import ServerInfo
from raftkv.admin.reporter import Reporter
from raftkv.admin.transfer.report import ImportStopped, Summary, counted_keys, key_name
from raftkv.client import Client
from raftkv.client.url import DATABASES

QUIET_S: Final = 1.0
"""How long the source must run no write for a cutover."""
SLOW_ROUND_S: Final = 10.0
MAX_FAILED_KEYS: Final = 1000
_ROUND_INTERVAL_S: Final = 0.5
_MAX_SUSPECTS: Final = 10_000
_UNANNOUNCED: Final = ("flushall", "flushdb", "swapdb", "replicaof", "slaveof", "config|resetstat")
_LIBRARY_WRITES: Final = ("function|load", "function|delete", "function|flush", "function|restore")


class FeedGap(Exception):
    """Keys have changed whose names are not known. A new `Follower` must make a full pass."""


class UnannouncedChange(FeedGap):
    """The source may have run a command such as FLUSHDB. That is no failure, and ends when its programs stop."""


class Follower:
    """Copies `source` through `clients`, one for each database. Every method may raise `FeedGap`."""

    def __init__(
        self,
        source: LiveSource,
        clients: Sequence[Client[bytes]],
        claim: Claim,
        console: Console,
        reporter: Reporter,
        watch: SourceWatch | None = None,
    ) -> None:
        self._source = source
        self._clients = clients
        self._claim = claim
        self._console = console
        self._reporter = reporter
        self._watch = watch or SourceWatch()
        self.has_caught_up = False
        """Whether a round has followed the full pass."""
        self._cache = HashCache()
        self._mirrors: dict[int, Mirror] = {}
        self._info = source.info()
        """The source's INFO from before the names of the last round were taken."""
        self._sizes: dict[int, int] = {}
        self._failed_libraries: dict[bytes, str] = {}
        self._suspects: set[bytes] = set()
        """The keys that the verification found different, and that were not announced since."""
        self._pass_s = 0.0
        self._round_s = 0.0
        self._shown_problems: set[Problem] = set()
        claim.check_source(self._info["run_id"])
        self._reporter.note(*self._watch.observe(self._info))

    def copy_all(self) -> None:
        """Copy what differs, and delete what the source lacks."""
        used = {db for db, client in enumerate(self._clients) if has_keys(client)}
        self._add_mirrors(used)
        self._copy_libraries()
        for mirror, page in self._all_pages("copying"):
            mirror.copy(page, compare=mirror.db in used)
            self._limit_failures()

    def verify(self, clock_difference_s: float) -> None:
        """Compare all keys, and raise `ImportStopped` if one differs although the source has announced no change."""
        for mirror, page in self._all_pages("verifying"):
            self._suspects.update(mirror.differing(page))
            if len(self._suspects) > _MAX_SUSPECTS:
                self._check_suspects(clock_difference_s)
        self._check_suspects(clock_difference_s)

    def follow(self) -> Summary:
        """Run rounds until the cutover, and return its result."""
        console = self._console
        console.offer_cutover()
        while True:
            if (requests := console.requests) > console.answered:
                if not (commands := self.last_round()):
                    return self._finish()
                console.answered = requests
                console.say(f"not finished: the source still runs {', '.join(commands[:5])}; stop its writers first")
            began_s = time.monotonic()
            changed = self.round()
            self.has_caught_up = True
            took_s = time.monotonic() - began_s
            self._show_round(changed, took_s)
            console.wait(_ROUND_INTERVAL_S - took_s)

    def round(self, *, retry_failed: bool = False) -> int:
        """Copy all that has changed since the last round, and return the number of announced names."""
        before, self._info = self._info, self._source.info()
        self._claim.check_source(self._info["run_id"])
        self._reporter.note(*self._watch.observe(self._info), *self._source.keys.denials.take_notes())
        self._claim.check_all()
        names = self._source.feed.take()
        if names is None:
            raise FeedGap(f"cannot keep up: too many keys have changed to hold their names{self._costliest()}")
        self._check_announced(before, self._info)
        self._suspects -= names
        self._show_problems(names)
        if retry_failed or self._info.called_since(before, _LIBRARY_WRITES):
            self._copy_libraries()
        for mirror in self._each_mirror():
            mirror.copy_changed(names | mirror.failed.keys() if retry_failed else names, before)
        self._limit_failures()
        return len(names)

    def last_round(self) -> list[str]:
        """Run a round of at least `QUIET_S`. Return the write commands that the source ran meanwhile."""
        before, end_s = self._source.info(), time.monotonic() + QUIET_S
        self.round(retry_failed=True)
        if not self._source.is_feed_complete and not self._writes_since(before):
            self.copy_all()
        time.sleep(max(end_s - time.monotonic(), 0))
        return self._writes_since(before)

    def _writes_since(self, before: ServerInfo) -> list[str]:
        now = self._source.info()
        self._check_announced(before, now)
        return now.called_since(before, self._source.write_commands)

    def _check_announced(self, before: ServerInfo, now: ServerInfo) -> None:
        if int(now["total_commands_processed"] or 0) < int(before["total_commands_processed"] or 0):
            raise UnannouncedChange("the source's statistics were reset")
        if commands := now.called_since(before, _UNANNOUNCED):
            raise UnannouncedChange(f"the source ran {', '.join(commands)}")

    def _finish(self) -> Summary:
        self._reporter.note(*self._watch.cutover_notes(self._source.keys, self._source.info()))
        self._claim.check_writes(ask_silent=True)
        summary = report_problems(self._problems(), self._reporter)
        summary.failed += sum(keys for db, keys in self._sizes.items() if db >= DATABASES)
        summary.copied = sum(self._sizes.values()) - summary.failed
        if not summary.problems:
            self._claim.finish()
        return summary

    def _add_mirrors(self, databases: Iterable[int]) -> None:
        for db in databases:
            if db < DATABASES and db not in self._mirrors:
                self._mirrors[db] = Mirror(self._source.keys, db, self._clients[db], self._claim, self._cache)

    def _each_mirror(self) -> Iterator[Mirror]:
        """Select and yield each database that has or had keys."""
        self._sizes = self._source.keys.databases()
        self._add_mirrors(self._sizes)
        for mirror in [*self._mirrors.values()]:
            mirror.select()
            yield mirror

    def _all_pages(self, phase: str) -> Iterator[tuple[Mirror, list[bytes]]]:
        """Yield the keys of both sides. Rounds in between keep the feed short."""
        began_s, done = time.monotonic(), 0
        for mirror in self._each_mirror():
            for page in chain(mirror.extra_pages(), self._source.keys.key_pages()):
                self._console.progress(phase, f"{done:,} of {counted_keys(max(done, sum(self._sizes.values())))}")
                yield mirror, page
                done += len(page)
                if self._source.feed.is_filling:
                    self.round()
                mirror.select()
        self._pass_s = time.monotonic() - began_s

    def _check_suspects(self, clock_difference_s: float) -> None:
        self.round()
        if not self._suspects:
            return
        time.sleep(QUIET_S + clock_difference_s)  # a key may have expired on only one side so far
        pages = [*split_page([*self._suspects], 1)]
        self._suspects = {name for mirror in self._each_mirror() for page in pages for name in mirror.differing(page)}
        self.round()
        if self._suspects:
            examples = ", ".join(f'"{key_name(name)}"' for name in sorted(self._suspects)[:5])
            raise ImportStopped(
                f"the copy differs in {counted_keys(len(self._suspects))}, such as {examples}, although the source "
                f"announced no change. If no program has written to the cluster, discard the copy, {PLAIN_IMPORT}. "
                f"{start_again(self._reporter)}"
            )

    def _copy_libraries(self) -> None:
        self._failed_libraries = copy_libraries(self._source.keys, self._clients[0], self._claim)

    def _problems(self) -> list[Problem]:
        found = []
        for db, mirror in self._mirrors.items():
            found += [Problem(reason, db, name) for name, reason in mirror.failed.items()]
        for db in self._sizes.keys() - self._mirrors.keys():
            found.append(Problem(f"raftkv has databases 0 to {DATABASES - 1}; move these keys to one of them", db))
        for name, reason in self._failed_libraries.items():
            found.append(Problem(f'the function library "{key_name(name)}" was not copied: {reason}'))
        return found

    def _show_problems(self, changed: set[bytes]) -> None:
        """Report the new problems. A key that has `changed` may have failed only because it changed while it was read."""
        problems = self._problems()
        new = [one for one in problems if one not in self._shown_problems and one.key not in changed]
        report_problems(new, self._reporter)
        self._shown_problems = self._shown_problems.intersection(problems).union(new)

    def _limit_failures(self) -> None:
        if sum(len(mirror.failed) for mirror in self._mirrors.values()) > MAX_FAILED_KEYS:
            self._show_problems(set())
            raise ImportStopped(
                f"more than {counted_keys(MAX_FAILED_KEYS)} cannot be copied; remove the cause. "
                f"{continue_or_start_again(self._reporter)}"
            )

    def _show_round(self, changed: int, took_s: float) -> None:
        pause_s = took_s + max(took_s, QUIET_S) + (0 if self._source.is_feed_complete else self._pass_s)
        text = f"{counted_keys(changed)} in {took_s:.2f} s; a cutover would take about {pause_s:.1f} s"
        if problems := self._problems():
            first = problems[0]
            example = first.reason if first.key is None else f'"{key_name(first.key)}"'
            text += f"; not copied: {len(problems):,} ({example})"
        if took_s > QUIET_S:
            text += self._costliest()
        is_falling_back = took_s > max(SLOW_ROUND_S, self._round_s)
        self._round_s = took_s
        self._console.progress("cannot keep up" if is_falling_back else "in step", text)

    def _costliest(self) -> str:
        costs = [(took_s, db, name) for db, mirror in self._mirrors.items() for name, took_s in mirror.costs_s.items()]
        costs.sort(reverse=True)
        shown = [f'"{key_name(name)}" in database {db} ({took_s:.2f} s)' for took_s, db, name in costs[:3]]
        return f"; the costliest keys are {', '.join(shown)}" if shown else ""


def has_keys(client: Client[bytes]) -> bool:
    """Return whether the client's database has any key."""
    return next(client.scan_iter(), None) is not None
