"""Asks each group of a sharded cluster for its part of the history. An unsharded cluster is asked as a whole."""

import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from itertools import chain, islice
from typing import cast

from msgspec.structs import replace

from raftkv.admin.cluster import Admin
from raftkv.admin.history.fetch import Spool, spooled
from raftkv.admin.history.plan import fetch_plan
from raftkv.admin.shards.choice import chosen_groups
from raftkv.admin.shards.groups import FoundGroup, at_group, naming_group, require_serving
from raftkv.backup.history.nodes import fixed_request
from raftkv.backup.history.protocol import Found, ListWrites, Moment, Place, PlanRewind, Selection
from raftkv.backup.history.selection import Matcher
from raftkv.errors import Unavailable
from raftkv.support.slots import HOME_SLOT, routing_slot


def _groups_for(admin: Admin, name: str | None, moment: Moment, selection: Selection) -> list[FoundGroup]:
    """Return the group `name`, or else those that may hold selected keys."""
    groups = chosen_groups(admin, name, has_position=isinstance(moment, Place))
    slots = set() if selection.database == 0 else {HOME_SLOT}
    if not selection.database:
        if not (keys := Matcher(selection).literal_keys):
            return groups
        slots.update(map(routing_slot, keys))
    return [group for group in groups if group.owns_any(slots)] or groups


def list_writes(
    admin: Admin, name: str | None, request: ListWrites, show: Callable[[Spool, FoundGroup | None], None]
) -> None:
    """Pass the writes of each group to `show`. Raises `Unavailable` afterwards if one could not be asked."""
    request_now = fixed_request(request)
    groups, problems = _groups_for(admin, name, request.since, request.selection), []
    if not groups:
        with spooled(admin, request_now()) as items:
            show(items, None)
    for group in groups:
        try:
            with naming_group(group.name), spooled(at_group(admin, group), request_now()) as items:
                show(items, group)
        except Unavailable as error:
            problems.append(str(error))
    if problems:
        raise Unavailable(f"the list is incomplete: {'; '.join(problems)}")


@contextmanager
def fetch_plans(admin: Admin, name: str | None, request: PlanRewind) -> Iterator[Spool]:
    """Fetch the plans of all groups before anything is changed, as one plan that begins with each group's `Found`."""
    request_now, plans = fixed_request(request), {}
    groups = _groups_for(admin, name, request.moment, request.selection)
    with ExitStack() as stack:
        if not groups:
            yield stack.enter_context(fetch_plan(admin, request_now()))
            return
        require_serving(groups, "nothing was changed")
        for group in groups:
            with naming_group(group.name):
                plans[group.name] = stack.enter_context(fetch_plan(at_group(admin, group), request_now()))
        after = _groups_for(admin, name, request.moment, request.selection)
        if [group.title for group in after] != [group.title for group in groups]:
            raise Unavailable("nothing was changed, because a group was split meanwhile; try again")
        heads = [replace(cast("Found", next(iter(plan))), group=group) for group, plan in plans.items()]
        whole = Spool(stack.enter_context(tempfile.TemporaryFile()))
        whole.fill(chain(heads, *(islice(plan, 1, None) for plan in plans.values())))
        yield whole
