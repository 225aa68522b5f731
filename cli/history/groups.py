"""Asks each group of a sharded cluster for its part of the history. An unsharded cluster is asked as a whole."""

from __future__ import annotations

import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from itertools import chain, islice
from typing import cast

from msgspec.structs import replace

from raftkv.errors import Unavailable
from raftkv.history.nodes import fixed_request
from raftkv.history.protocol import Found, ListWrites, Moment, Place, PlanRewind, Selection
from raftkv.history.selection import Matcher
from raftkv.slots import HOME_SLOT, routing_slot
from raftkv_cli.history.fetch import Spool, spooled
from raftkv_cli.history.listing import print_writes
from raftkv_cli.history.plan import fetch_plan
from raftkv_cli.output import print_line
from raftkv_cli.shards.groups import FoundGroup, naming_group, require_serving
from raftkv_cli.shards.option import chosen_groups


def _groups_for(server: str, name: str | None, moment: Moment, selection: Selection) -> list[FoundGroup]:
    """Return the group `name`, or else those that may hold selected keys."""
    groups = chosen_groups(server, name, has_position=isinstance(moment, Place))
    slots = set() if selection.database == 0 else {HOME_SLOT}
    if not selection.database:
        if not (keys := Matcher(selection).literal_keys):
            return groups
        slots.update(map(routing_slot, keys))
    return [group for group in groups if group.owns_any(slots)] or groups


def list_writes(server: str, name: str | None, request: ListWrites, as_json: bool) -> None:
    """Print the writes of each group. Raises `Unavailable` afterwards if one could not be asked."""
    request_now = fixed_request(request)
    groups, problems = _groups_for(server, name, request.since, request.selection), []
    if not groups:
        with spooled(server, request_now()) as items:
            print_writes(items, as_json)
    for group in groups:
        try:
            with naming_group(group.name), spooled(group.servers(server), request_now()) as items:
                if not as_json:
                    print_line(f"{group.title}:")
                print_writes(items, as_json, group.name)
        except Unavailable as error:
            problems.append(str(error))
    if problems:
        raise Unavailable(f"the list is incomplete: {'; '.join(problems)}")


@contextmanager
def fetch_plans(server: str, name: str | None, request: PlanRewind) -> Iterator[Spool]:
    """Fetch the plans of all groups before anything is changed, as one plan that begins with each group's `Found`."""
    request_now, plans = fixed_request(request), {}
    groups = _groups_for(server, name, request.moment, request.selection)
    with ExitStack() as stack:
        if not groups:
            yield stack.enter_context(fetch_plan(server, request_now()))
            return
        require_serving(groups, "nothing was changed")
        for group in groups:
            with naming_group(group.name):
                plans[group.name] = stack.enter_context(fetch_plan(group.servers(server), request_now()))
        after = _groups_for(server, name, request.moment, request.selection)
        if [group.title for group in after] != [group.title for group in groups]:
            raise Unavailable("nothing was changed, because a group was split meanwhile; try again")
        heads = [replace(cast("Found", next(iter(plan))), group=group) for group, plan in plans.items()]
        whole = Spool(stack.enter_context(tempfile.TemporaryFile()))
        whole.fill(chain(heads, *(islice(plan, 1, None) for plan in plans.values())))
        yield whole
