"""What a logged command removes by name. That counts for an undo even if the command found nothing.

A command that chooses by position, such as a pop or LTRIM, names nothing. Without the mistake it might have removed
something, but what the application would have done with that is not in the log. The same goes for a range that a script
or transaction removes: a scheduler pops its due jobs by reading and removing a range in one step.
"""

import math
from collections import defaultdict
from collections.abc import Iterable

from msgspec.structs import replace

from raftkv.kv.command import Command
from raftkv.kv.commands import (
    consumer_groups,
    generic,
    hash_combined,
    hashes,
    lists,
    sets,
    sorted_sets,
    streams,
    strings,
)
from raftkv.kv.commands.v1 import lock_scripts
from raftkv.kv.rdb.stream_format import GroupContent
from raftkv.kv.rows.encoding import HASH, LIST, SET, SORTED_SET, STREAM, STRING, Value
from raftkv.kv.state.keyspace import Changes, Keyspace
from raftkv.kv.types.stream import LEAST_ID, Id
from raftkv.kv.types.zset import ByMember, ByRank, ByScore


def removed_keys(command: Command, keys: Keyspace) -> Iterable[bytes]:
    """Return the keys that `command` leaves absent whatever they held. `keys` gives its time."""
    match command:
        case generic.Delete():
            return command.keys
        case strings.GetAndDelete() | sorted_sets.RemoveRange(span=ByRank(0, -1)):
            return [command.key]
        case generic.Expire(condition=0) if command.ttl_ms <= 0:
            return [command.key]
        case generic.ExpireAt(condition=0) if keys.to_log_time(command.due_ms) <= keys.clock_ms:
            return [command.key]
        case lists.ListTrim() if command.start > command.stop >= 0:
            return [command.key]
    return ()


def removes_value(command: Command, value: Value) -> bool:
    """Return whether `command` is a conditional deletion whose condition holds for `value`."""
    match command:
        case strings.DeleteIf() if value.type == STRING:
            return strings.comparison_holds(command.comparison, command.compared, value.data)
        case lock_scripts.ReleaseLock() if value.type == STRING:
            return command.token == value.data
    return False


def removes_elements_of(command: Command, keys: Changes) -> int | None:
    """Return the type of collection from which `command` removes elements by name, if it does."""
    match command:
        case hashes.DeleteFields() | hash_combined.GetAndDeleteFields():
            return HASH
        case hash_combined.GetAndExpireFields() | hash_combined.SetFieldsWith(must_exist=None):
            return HASH if hash_combined.deletes(command.expiry, keys) else None
        case hashes.ExpireFields(condition=0):
            is_past = not command.ms if command.from_now else keys.to_log_time(command.ms) <= keys.clock_ms
            return HASH if is_past else None
        case sets.RemoveMembers():
            return SET
        case sorted_sets.RemoveMembers():
            return SORTED_SET
        case sorted_sets.RemoveRange(span=ByScore() | ByMember()) if not keys.in_transaction:
            return SORTED_SET
        case lists.ListRemove():
            return LIST
        case streams.Delete() | consumer_groups.Acknowledge():
            return STREAM
        case streams.Trim() | streams.Append() if command.trimming and command.trimming.length is None:
            return STREAM
    return None


class Removed:
    """The elements of one key that later commands have removed by name."""

    def __init__(self) -> None:
        self._names: defaultdict[bytes, float] = defaultdict(float)
        """How many occurrences of each; only a list can have several."""
        self._scores: dict[tuple[float, bool], ByScore] = {}
        """The widest range for each lower bound, because a sliding window sends one with every request."""
        self._members: set[ByMember] = set()
        self._entries: set[tuple[bytes | None, Id]] = set()
        """Deleted entries of a stream, and acknowledged ones with their group."""
        self._least_entry: Id = LEAST_ID

    def add(self, command: Command) -> None:
        """Record a command for which `removes_elements_of` returns a type."""
        match command:
            case (
                hashes.DeleteFields()
                | hashes.ExpireFields()
                | hash_combined.GetAndDeleteFields()
                | hash_combined.GetAndExpireFields()
            ):
                self._names.update(dict.fromkeys(command.fields, 1))
            case hash_combined.SetFieldsWith():
                self._names.update(dict.fromkeys(command.fields[::2], 1))
            case sets.RemoveMembers() | sorted_sets.RemoveMembers():
                self._names.update(dict.fromkeys(command.members, 1))
            case lists.ListRemove():
                self._names[command.element] += abs(command.count) or math.inf
            case sorted_sets.RemoveRange(span=ByScore() as span):
                known = self._scores.get((span.low, span.low_open), span)
                self._scores[span.low, span.low_open] = max(known, span, key=lambda one: (one.high, not one.high_open))
            case sorted_sets.RemoveRange(span=ByMember() as members):
                self._members.add(members)
            case streams.Delete() | consumer_groups.Acknowledge():
                self._entries.update((getattr(command, "group", None), one) for one in command.entry_ids or ())
            case streams.Trim() | streams.Append() if command.trimming:
                self._least_entry = max(self._least_entry, command.trimming.least)

    def occurrences(self, item: bytes) -> float:
        """Return up to how many times `item` was removed from a list."""
        return self._names.get(item, 0)

    def has_element(self, name: bytes, value: bytes) -> bool:
        """Return whether a field or a member is among them. For a sorted set, `value` is its score."""
        return (
            name in self._names
            or any(_has_score(span, float(value)) for span in self._scores.values())
            or any(span.low.is_below(name) and span.high.is_above(name) for span in self._members)
        )

    def has_entry(self, entry_id: Id) -> bool:
        """Return whether an entry of a stream is among them."""
        return entry_id < self._least_entry or (None, entry_id) in self._entries

    def without_acknowledged(self, group: GroupContent) -> GroupContent:
        """Return `group` without the pending entries that have been acknowledged."""
        pending = {one: how for one, how in group.pending.items() if (group.name, one) not in self._entries}
        members = [
            replace(member, entry_ids=[entry_id for entry_id in member.entry_ids if entry_id in pending])
            for member in group.members
        ]
        return replace(group, pending=pending, members=members)


def _has_score(span: ByScore, score: float) -> bool:
    above = score > span.low if span.low_open else score >= span.low
    return above and (score < span.high if span.high_open else score <= span.high)
