"""Fetches the plan of a rewind, and carries it out item by item."""

from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack
from functools import cache
from itertools import takewhile
from typing import cast

from msgspec.structs import replace

from raftkv.admin.cluster import Admin
from raftkv.admin.history.fetch import TIMEOUT_S, Spool, spooled
from raftkv.admin.history.outcomes import Outcomes
from raftkv.admin.history.quota import Quota
from raftkv.admin.history.rewind import KeyWriter, Steps
from raftkv.backup.history.protocol import Data, FileChange, Item, KeyChange, PlanRewind, Strings
from raftkv.backup.history.selection import FILES
from raftkv.client import Client


def fetch_plan(admin: Admin, request: PlanRewind) -> AbstractContextManager[Spool]:
    """Fetch the whole plan for `request`. Raises like `fetch.query`."""
    return spooled(admin, replace(request, by_element=True))


def carry_out(plan: Spool, admin: Admin, outcomes: Outcomes, *, resumed: bool = False) -> None:
    """Add the changes of `plan` to `outcomes`. If they are of a rewind that is applied, make them first."""
    with ExitStack() as stack, admin.reporter.progress("rewinding") as progress:

        @cache
        def client(database: int) -> Client[bytes]:
            opened = admin.client(db=database, timeout_s=TIMEOUT_S)
            return stack.enter_context(opened).in_bytes().reading("linearizable").writing("quorum")

        def writer(database: int) -> KeyWriter:
            if database not in writers:
                writers[database] = KeyWriter(client(database), quota, outcomes, resumed=resumed)
            return writers[database]

        def numbered() -> Iterator[tuple[int, Item]]:
            for number, item in enumerate(plan):
                progress(number + 1, plan.count)
                yield number, item

        groups = client(0).groups() if outcomes.applied and outcomes.groups else {}
        written = [view for name, view in groups.items() if name in outcomes.groups] or [client(0)]
        items, writers, quota = numbered(), dict[int, KeyWriter](), Quota(*written)
        for number, item in items:  # this passes over the remaining steps of a change that was given up
            acts = outcomes.applied and getattr(item, "action", "create") in ("create", "replace", "delete")
            match item:
                case Strings() if acts:
                    writer(item.database).add_strings(number, item)
                case Strings():
                    outcomes.add_strings(number, item, {})
                case KeyChange() if acts:
                    writer(item.database).add(number, item, _steps(cast("Steps", items)))
                case KeyChange():
                    outcomes.add(number, item, "")
                case FileChange():
                    problems = (
                        _put_back(client(item.database), quota, item, items) if acts else [""] * len(item.entries)
                    )
                    for (location, _, _), problem in zip(item.entries, problems, strict=True):
                        outcomes.add(None, KeyChange(item.database, FILES + location, "file", item.action), problem)
                    if not any(problems):
                        outcomes.finish(number)
        for each in writers.values():
            each.flush()


def _steps(items: Steps) -> Steps:
    for number, step in items:
        yield number, step
        if step.last:
            return


def _put_back(client: Client[bytes], quota: Quota, change: FileChange, items: Iterator[tuple[int, Item]]) -> list[str]:
    from raftkv.admin.history.files import put_back  # it needs fsspec

    def chunks() -> Iterator[bytes]:
        for chunk in takewhile(bool, (cast("Data", one).data for _, one in (items if change.has_content else ()))):
            quota.take(len(chunk))
            yield chunk

    return put_back(client, change, chunks())
