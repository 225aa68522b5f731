"""Ends the plain queries of a machine whose state no longer follows its cluster.

An embedded node knows whether it is cut off (`objects.cut_off`). Through a client, an idle journal looks the same as a
lost one, so a thread compares the state with a linearizable read every second.
"""

import threading
from contextlib import suppress
from time import monotonic
from typing import Final

from raftkv.client.source import Resolver
from raftkv.errors import RaftkvError, Refused, Unavailable
from raftkv.objects.base import BlockingAdapter, run_blocking
from raftkv.objects.cut_off import check_not_cut_off, reason_in
from raftkv.objects.machine.journal import EntryId, Journal
from raftkv.objects.machine.journal_follower import JournalFollower

PROBE_SECONDS: Final = 1.0
LIMIT_SECONDS: Final = 5.0


class Contact:
    """Whether `follower` keeps up with `journal`, which it reaches through `where`."""

    def __init__(self, where: Resolver, journal: Journal, follower: JournalFollower) -> None:
        self._where, self._journal, self._follower = where, journal, follower
        self._stalled: tuple[EntryId, str] | None = None
        """The entry at which the state has stood for too long without confirmation, and the reason."""

    def start(self, closed: threading.Event) -> None:
        """Begin to probe, until `closed`. A client that reads locally has accepted any delay."""
        if self._where.node is None and self._where.client()._view.reads != "local":
            name = f"{self._journal.name}-contact"
            threading.Thread(target=self._keep_probing, args=(closed,), name=name, daemon=True).start()

    def check(self) -> None:
        """Raise `Unavailable` if the state may be far behind."""
        node, stalled = self._where.node, self._stalled
        if node is not None:
            if node.state.why_cut_off() != "":
                run_blocking(check_not_cut_off(self._where, BlockingAdapter(node.client)))
        elif stalled is not None and stalled[0] == self._follower.entry_id:
            raise Unavailable(
                f"{self._journal.name} has had no contact with a majority of its cluster for over {LIMIT_SECONDS:g} s "
                f"({stalled[1]}), so its state may be outdated. To query it anyway, open the machine on "
                'client.reading("local")'
            )

    def _keep_probing(self, closed: threading.Event) -> None:
        place = self._follower.entry_id
        began_s = confirmed_s = excused_s = monotonic()
        while not closed.wait(began_s + PROBE_SECONDS - monotonic()):
            if not self._follower.following or self._where.closed:
                return
            began_s = monotonic()
            (problem, cut_off), before, place = self._probe(), place, self._follower.entry_id
            now_s = monotonic()
            if not problem or place != before:
                confirmed_s = excused_s = now_s
            elif cut_off == "":  # nobody can write, as in a long election
                excused_s = now_s
            silent_s = now_s - (confirmed_s if cut_off else excused_s)  # a node that is cut off has already waited
            self._stalled = (place, problem) if silent_s > LIMIT_SECONDS else None

    def _probe(self) -> tuple[str, str | None]:
        """Return why the state may lack acknowledged calls, or an empty string, and what `reason_in` says of the node."""
        try:
            last = self._journal.last(2 * PROBE_SECONDS)
        except Refused as error:
            with suppress(RaftkvError):
                return str(error), reason_in(self._where.client().in_bytes().within(PROBE_SECONDS).info("raft"))
            return str(error), None
        except RaftkvError as error:
            return str(error), None
        return "its node lacks later calls" if self._follower.entry_id < last else "", None
