"""Applies a step: stores the new `ShardState`, and makes the changes to other rows that follow from it."""

from raftkv.errors import InvalidRequest
from raftkv.kv.coordination import hash_feeds, timers
from raftkv.kv.coordination.rows import CLOCKS, HOME_TABLES, HOME_TABLES_OF_VERSION_8, TIMERS
from raftkv.kv.rows.databases import DATABASES
from raftkv.kv.rows.encoding import CLIENT_SESSIONS, NODE_SESSIONS, UNIQUE_ID_ROW
from raftkv.kv.shards import sweep
from raftkv.kv.shards.ownership import ShardedChanges
from raftkv.kv.shards.state import SHARDS_ROW, ShardState, encode_state
from raftkv.kv.shards.steps import Context, Step
from raftkv.kv.state.keyspace import Changes
from raftkv.kv.unique_id import derive_unique_id


def apply_step(step: Step, before: ShardState | None, changes: Changes, unique_id: bytes) -> None:
    """Apply `step` to the state `before`, unless it does not fit. No command may follow in the entry."""
    try:
        after = step.after(before, Context(changes.index, changes.clock_ms, unique_id))
    except InvalidRequest:
        return
    if after == before:
        return
    changes.put_row(SHARDS_ROW, encode_state(after))
    if before is None or after is None or not isinstance(changes, ShardedChanges):
        return
    if before.is_paused:
        timers.skip_pause(changes)
    if after.slots != before.slots:
        changes.put_row(sweep.CURSOR_ROW, sweep.START)
    if after.group != before.group:
        with changes.budget.unlimited():
            _leave_parent(changes)
        name = unique_id + after.group.encode()
        changes.put_row(UNIQUE_ID_ROW, derive_unique_id(name, changes.index, changes.term, changes.clock_ms))


def _leave_parent(changes: ShardedChanges) -> None:
    """Drop what only the parent keeps. The child inherits database 0 with its feeds, users, scripts and libraries."""
    for database in range(1, DATABASES):
        with changes.selected(database):
            changes.clear_selected()
    sessions = (NODE_SESSIONS.sessions, NODE_SESSIONS.replies, CLIENT_SESSIONS.sessions, CLIENT_SESSIONS.replies)
    tables = HOME_TABLES if changes.rules.separates_tasks else HOME_TABLES_OF_VERSION_8
    changes.drop_tables((*tables, TIMERS, *sessions))
    changes.put_row(CLOCKS, None)
    hash_feeds.schedule_again(changes)
