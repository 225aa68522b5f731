"""Stream commands. See https://redis.io/docs/latest/commands/?group=stream.

Names and arguments follow redis-py, except that `block` is in seconds and each method has one return type.
"""

from collections.abc import Iterable, Mapping
from typing import Any, TypedDict

from raftkv.client.command import Command, Key, Text, Value, listed, method, read, waiting_read, waiting_write, write
from raftkv.client.replies import (
    Answer,
    as_claimed,
    as_claimed_ids,
    as_done,
    as_entries,
    as_flag,
    as_info_list,
    as_integer,
    as_list,
    as_pairs,
    as_stream_info,
    as_streams,
    as_string,
    as_string_or_none,
    as_strings,
)
from raftkv.errors import InvalidRequest, ProtocolError

Entries = list[tuple[bytes, dict[bytes, bytes]]]
TextEntries = list[tuple[str, dict[str, str]]]
"""Stream entries as (ID, fields) pairs."""


Info = dict[str, bytes | int | None]
TextInfo = dict[str, str | int | None]
"""XINFO output for a group or a consumer, keyed by Redis's field names."""

StreamInfo = dict[str, bytes | int | tuple[bytes, dict[bytes, bytes]] | None]
TextStreamInfo = dict[str, str | int | tuple[str, dict[str, str]] | None]
"""XINFO output for a stream. The first and last entries are (ID, fields) pairs."""


class OwnerPending[Text: (bytes, str)](TypedDict):
    """A consumer and its number of pending entries."""

    name: Text
    pending: int


class Pending[Text: (bytes, str)](TypedDict):
    """The XPENDING summary of a group: the count, the lowest and highest pending ID, and the counts by consumer."""

    pending: int
    min: Text | None
    max: Text | None
    consumers: list[OwnerPending[Text]]


class PendingEntry[Text: (bytes, str)](TypedDict):
    """A pending entry with its consumer, the milliseconds since its last delivery, and its delivery count."""

    message_id: Text
    consumer: Text
    time_since_delivered: int
    times_delivered: int


class StreamCommands:
    """Stream commands. Each raises `ReplyError` (WRONGTYPE), without effect, if a key holds another type."""

    @method
    def xadd(
        self,
        key: Key,
        fields: Mapping[Any, Value],
        id: Key = "*",
        *,
        maxlen: int | None = None,
        minid: Key | None = None,
        nomkstream: bool = False,
    ) -> Command[bytes | None, str | None]:
        """XADD: append an entry.

        Args:
            key: The stream.
            fields: The entry's fields, at least one.
            id: The entry's ID, which must exceed the last one. By default the stream generates it.
            maxlen: Trim the stream to this many entries.
            minid: Trim entries with a lower ID.
            nomkstream: Do not create the stream if it is missing.

        Returns:
            The entry's ID, or None if `nomkstream` is set and the stream is missing.
        """
        parts: list[Value] = [part for pair in fields.items() for part in pair]
        options: list[Value] = ["NOMKSTREAM"] if nomkstream else []
        return write(as_string_or_none, "XADD", key, *options, *_trim_options(maxlen, minid), id, *parts)

    @method
    def xlen(self, key: Key) -> Command[int, int]:
        """XLEN: return the number of entries."""
        return read(as_integer, "XLEN", key)

    @method
    def xrange(
        self, key: Key, min: Key = "-", max: Key = "+", count: int | None = None
    ) -> Command[Entries, TextEntries]:
        """XRANGE: return up to `count` entries with IDs from `min` to `max`. A ``(`` prefix excludes a bound."""
        return read(as_entries, "XRANGE", key, min, max, *_count(count))

    @method
    def xrevrange(
        self, key: Key, max: Key = "+", min: Key = "-", count: int | None = None
    ) -> Command[Entries, TextEntries]:
        """XREVRANGE: like `xrange`, with the newest entry first."""
        return read(as_entries, "XREVRANGE", key, max, min, *_count(count))

    @method
    def xread(
        self, streams: Mapping[Any, Key], count: int | None = None, block: float = 0.0
    ) -> Command[dict[bytes, Entries], dict[str, TextEntries]]:
        """XREAD: read the entries that follow the given IDs.

        Args:
            streams: The last seen ID by stream. ``0`` reads from the start, and ``$`` reads only new entries. After a
                failover, ``$`` is evaluated again, so pass an explicit ID if no entry may be missed.
            count: The maximum number of entries per stream.
            block: Seconds to wait if there are none, or 0 not to wait. This time is added to the call's timeout.

        Returns:
            The entries by stream, or an empty dict if there are none.

        Raises:
            InvalidRequest: `block` is neither 0 nor from 0.001 to 86,400.
        """
        args = [*_count(count), "STREAMS", *streams, *streams.values()]
        return waiting_read(as_streams, block, "XREAD", "BLOCK", *args) if block else read(as_streams, "XREAD", *args)

    @method
    def xdel(self, key: Key, *ids: Key) -> Command[int, int]:
        """XDEL: delete entries and return how many existed."""
        return write(as_integer, "XDEL", key, *ids)

    @method
    def xtrim(self, key: Key, *, maxlen: int | None = None, minid: Key | None = None) -> Command[int, int]:
        """XTRIM: keep only the newest `maxlen` entries, or those from `minid` on. Return the number removed."""
        return write(as_integer, "XTRIM", key, *_trim_options(maxlen, minid))

    # Consumer groups.

    @method
    def xgroup_create(
        self, key: Key, groupname: Key, id: Key = "$", mkstream: bool = False, entries_read: int | None = None
    ) -> Command[bool, bool]:
        """XGROUP CREATE: create a consumer group and return True.

        Args:
            key: The stream.
            groupname: The group's name.
            id: Deliver the entries after this ID. ``$`` means only new entries, and ``0`` means all.
            mkstream: Create the stream if it is missing.
            entries_read: The number of entries that count as read, used to compute the group's lag.

        Raises:
            ReplyError: The group exists (BUSYGROUP), or the stream does not (ERR).
        """
        options: list[Value] = ["MKSTREAM"] if mkstream else []
        return write(as_done, "XGROUP", "CREATE", key, groupname, id, *options, *_read(entries_read))

    @method
    def xgroup_setid(self, key: Key, groupname: Key, id: Key, entries_read: int | None = None) -> Command[bool, bool]:
        """XGROUP SETID: deliver the entries after `id` next, even if they were delivered before. Return True."""
        return write(as_done, "XGROUP", "SETID", key, groupname, id, *_read(entries_read))

    @method
    def xgroup_destroy(self, key: Key, groupname: Key) -> Command[bool, bool]:
        """XGROUP DESTROY: delete a group and its pending entries list. Return whether it existed."""
        return write(as_flag, "XGROUP", "DESTROY", key, groupname)

    @method
    def xgroup_createconsumer(self, key: Key, groupname: Key, consumername: Key) -> Command[bool, bool]:
        """XGROUP CREATECONSUMER: create a consumer and return whether it is new. Reading also creates one."""
        return write(as_flag, "XGROUP", "CREATECONSUMER", key, groupname, consumername)

    @method
    def xgroup_delconsumer(self, key: Key, groupname: Key, consumername: Key) -> Command[int, int]:
        """XGROUP DELCONSUMER: delete a consumer. Return its number of pending entries, which are not redelivered."""
        return write(as_integer, "XGROUP", "DELCONSUMER", key, groupname, consumername)

    @method
    def xreadgroup(
        self,
        groupname: Key,
        consumername: Key,
        streams: Mapping[Any, Key],
        count: int | None = None,
        block: float = 0.0,
        noack: bool = False,
    ) -> Command[dict[bytes, Entries], dict[str, TextEntries]]:
        """XREADGROUP: read entries that have not been delivered to any consumer of the group.

        Args:
            groupname: The group, which must exist in every stream.
            consumername: The consumer. Entries stay pending for it until `xack` acknowledges them.
            streams: For each stream, ``>`` for new entries, or an ID to reread the consumer's pending entries after it.
            count: The maximum number of entries per stream.
            block: Seconds to wait if there are none, or 0 not to wait. This time is added to the call's timeout.
            noack: Treat the entries as acknowledged on delivery.

        Returns:
            The entries by stream, or an empty dict. A pending entry that has been deleted has no fields.

        Raises:
            InvalidRequest: `block` is neither 0 nor from 0.001 to 86,400.
            ReplyError: The group is missing or is deleted during the wait (NOGROUP), or the stream is deleted during
                the wait (UNBLOCKED).
        """
        options: list[Value] = [*_count(count), *(["NOACK"] if noack else [])]
        args: list[Value] = ["GROUP", groupname, consumername, *options, "STREAMS", *streams, *streams.values()]
        return (
            waiting_write(as_streams, block, "XREADGROUP", "BLOCK", *args)
            if block
            else write(as_streams, "XREADGROUP", *args)
        )

    @method
    def xack(self, key: Key, groupname: Key, *ids: Key) -> Command[int, int]:
        """XACK: acknowledge entries and return how many were pending."""
        return write(as_integer, "XACK", key, groupname, *ids)

    @method
    def xpending(self, key: Key, groupname: Key) -> Command[Pending[bytes], Pending[str]]:
        """XPENDING: return a summary of the group's pending entries."""
        return read(_as_pending, "XPENDING", key, groupname)

    @method
    def xpending_range(
        self,
        key: Key,
        groupname: Key,
        min: Key,
        max: Key,
        count: int,
        consumername: Key | None = None,
        idle: int | None = None,
    ) -> Command[list[PendingEntry[bytes]], list[PendingEntry[str]]]:
        """XPENDING: return up to `count` pending entries with IDs from `min` to `max`.

        `consumername` selects one consumer, and `idle` selects entries idle for at least that many milliseconds.
        """
        options: list[Value] = [] if idle is None else ["IDLE", idle]
        consumer = [] if consumername is None else [consumername]
        return read(_as_pending_entries, "XPENDING", key, groupname, *options, min, max, count, *consumer)

    @method
    def xclaim(
        self,
        key: Key,
        groupname: Key,
        consumername: Key,
        min_idle_time: int,
        message_ids: Key | Iterable[Key],
        idle: int | None = None,
        time: int | None = None,
        retrycount: int | None = None,
        force: bool = False,
    ) -> Command[Entries, TextEntries]:
        """XCLAIM: transfer pending entries to a consumer and return the claimed entries.

        Args:
            key: The stream.
            groupname: The group.
            consumername: The new owner.
            min_idle_time: Claim only entries idle for at least this many milliseconds.
            message_ids: The IDs of the entries.
            idle: Set their idle time, in milliseconds. It is reset to 0 unless this or `time` is given.
            time: Set their last delivery to this Unix time in milliseconds.
            retrycount: Set their delivery count. By default it is incremented.
            force: Also claim entries that are not pending.
        """
        options = _claim_options(idle, time, retrycount, force)
        return write(as_entries, "XCLAIM", key, groupname, consumername, min_idle_time, *listed(message_ids), *options)

    @method
    def xclaim_ids(
        self, key: Key, groupname: Key, consumername: Key, min_idle_time: int, message_ids: Key | Iterable[Key]
    ) -> Command[list[bytes], list[str]]:
        """XCLAIM JUSTID: like `xclaim`, but return only IDs and leave the delivery count unchanged."""
        return write(as_strings, "XCLAIM", key, groupname, consumername, min_idle_time, *listed(message_ids), "JUSTID")

    @method
    def xautoclaim(
        self,
        key: Key,
        groupname: Key,
        consumername: Key,
        min_idle_time: int,
        start_id: Key = "0-0",
        count: int | None = None,
    ) -> Command[tuple[bytes, Entries, list[bytes]], tuple[str, TextEntries, list[str]]]:
        """XAUTOCLAIM: claim entries idle for at least `min_idle_time` milliseconds, scanning from `start_id`.

        Returns:
            The ID to continue from (``0-0`` at the end), the claimed entries, and the IDs of deleted entries that were
            dropped from the pending list.
        """
        return write(as_claimed, "XAUTOCLAIM", key, groupname, consumername, min_idle_time, start_id, *_count(count))

    @method
    def xautoclaim_ids(
        self,
        key: Key,
        groupname: Key,
        consumername: Key,
        min_idle_time: int,
        start_id: Key = "0-0",
        count: int | None = None,
    ) -> Command[tuple[bytes, list[bytes], list[bytes]], tuple[str, list[str], list[str]]]:
        """XAUTOCLAIM JUSTID: like `xautoclaim`, but return only IDs and leave the delivery count unchanged."""
        return write(
            as_claimed_ids,
            "XAUTOCLAIM",
            key,
            groupname,
            consumername,
            min_idle_time,
            start_id,
            *_count(count),
            "JUSTID",
        )

    @method
    def xinfo_stream(self, key: Key) -> Command[StreamInfo, TextStreamInfo]:
        """XINFO STREAM: return the stream's length, first and last entries, and other metadata."""
        return read(as_stream_info, "XINFO", "STREAM", key)

    @method
    def xinfo_groups(self, key: Key) -> Command[list[Info], list[TextInfo]]:
        """XINFO GROUPS: return each consumer group's position and number of pending entries."""
        return read(as_info_list, "XINFO", "GROUPS", key)

    @method
    def xinfo_consumers(self, key: Key, groupname: Key) -> Command[list[Info], list[TextInfo]]:
        """XINFO CONSUMERS: return each consumer's number of pending entries and idle time in milliseconds."""
        return read(as_info_list, "XINFO", "CONSUMERS", key, groupname)


def _as_pending(answer: Answer) -> Pending[bytes]:
    match answer:
        case [int(pending), least, greatest, owners]:
            found = [] if owners is None else as_pairs(owners)
            consumers = [OwnerPending[bytes](name=name, pending=int(count)) for name, count in found]
            return Pending[bytes](
                pending=pending, min=as_string_or_none(least), max=as_string_or_none(greatest), consumers=consumers
            )
        case _:
            raise ProtocolError(f"the node answered {str(answer)[:100]!r}, which is not a valid reply to XPENDING")


def _as_pending_entries(answer: Answer) -> list[PendingEntry[bytes]]:
    return [_as_pending_entry(*as_list(item)) for item in as_list(answer)]


def _as_pending_entry(message_id: Answer, consumer: Answer, idle: Answer, deliveries: Answer) -> PendingEntry[bytes]:
    return {
        "message_id": as_string(message_id),
        "consumer": as_string(consumer),
        "time_since_delivered": as_integer(idle),
        "times_delivered": as_integer(deliveries),
    }


def _read(entries_read: int | None) -> list[Value]:
    return [] if entries_read is None else ["ENTRIESREAD", entries_read]


def _claim_options(idle: int | None, time: int | None, retrycount: int | None, force: bool) -> list[Value]:
    options: list[Value] = []
    for name, value in (("IDLE", idle), ("TIME", time), ("RETRYCOUNT", retrycount)):
        if value is not None:
            options += [name, value]
    return [*options, *(["FORCE"] if force else [])]


def _count(count: int | None) -> list[Value]:
    return [] if count is None else ["COUNT", count]


def _trim_options(maxlen: int | None, minid: Key | None) -> list[Value]:
    if maxlen is not None and minid is not None:
        raise InvalidRequest("maxlen and minid cannot be given together")
    return ["MAXLEN", maxlen] if maxlen is not None else [] if minid is None else ["MINID", minid]
