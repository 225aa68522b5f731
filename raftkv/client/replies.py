"""Parse RESP3 replies with hiredis and convert them to the results of command methods.

An error reply is parsed to a `ReplyError` value, and the caller decides whether to raise it. Each ``as_*`` converter
checks the shape of a reply and raises `ProtocolError` on a mismatch, so that a wrong value cannot surface far from its
cause.
"""

from collections.abc import Iterable
from datetime import UTC
from typing import Final

import hiredis

from raftkv.errors import ProtocolError, ReplyError
from raftkv.support.dates import datetime

Answer = None | bool | int | float | bytes | ReplyError | list["Answer"] | dict["Answer", "Answer"]
"""A parsed reply."""

_MORE: Final = object()


class ReplyReader:
    """Incremental parser for the replies on one connection."""

    def __init__(self) -> None:
        self._reader = hiredis.Reader(replyError=ReplyError, protocolError=ProtocolError, notEnoughData=_MORE)

    def feed(self, data: bytes) -> None:
        """Add received bytes to the buffer."""
        self._reader.feed(data)

    @property
    def pending(self) -> bool:
        """Whether the buffer holds unconsumed data."""
        return self._reader.has_data()

    def take(self, answers: list[Answer], count: int) -> None:
        """Append complete replies to `answers` until it holds `count` or the buffer is exhausted.

        Raises:
            ProtocolError: The data is not valid RESP.
        """
        while len(answers) < count:
            try:
                answer = self._reader.gets()
            # hiredis raises these for incomplete maps and bad lengths
            except (TypeError, MemoryError, ValueError) as error:
                raise ProtocolError(f"the node did not speak RESP: {error or type(error).__name__}") from error
            if answer is _MORE:
                return
            answers.append(answer)


def encode_request(args: Iterable[bytes]) -> bytes:
    """Encode a request as a RESP array of bulk strings."""
    request: bytes = hiredis.pack_command(tuple(args))  # type: ignore[arg-type]  # the stub allows only 1-tuples
    return request


def decoded(value: object) -> object:
    """Return `value` with all nested bytes decoded as UTF-8.

    Raises:
        UnicodeDecodeError: A string is not valid UTF-8.
    """
    if isinstance(value, bytes):
        return value.decode()
    if isinstance(value, list):
        return [decoded(item) for item in value]
    if isinstance(value, set):
        return {decoded(item) for item in value}
    if isinstance(value, tuple):
        return tuple(decoded(item) for item in value)
    if isinstance(value, dict):
        return {decoded(key): decoded(item) for key, item in value.items()}
    return value


def _unexpected(answer: Answer) -> ProtocolError:
    return ProtocolError(f"the node answered {str(answer)[:100]!r}, which is not a valid reply to this command")


def as_is(answer: Answer) -> Answer:
    """Return the reply unchanged."""
    return answer


def as_integer(answer: Answer) -> int:
    """Expect an integer."""
    if not isinstance(answer, int):
        raise _unexpected(answer)
    return answer


def as_integers(answer: Answer) -> list[int]:
    """Expect an array of integers."""
    return [as_integer(item) for item in as_list(answer)]


def as_integer_or_none(answer: Answer) -> int | None:
    """Expect an integer or nil."""
    return None if answer is None else as_integer(answer)


def as_flags(answer: Answer) -> list[bool]:
    """Convert an array of 1 and 0 to bools."""
    return [as_flag(item) for item in as_list(answer)]


def as_flag(answer: Answer) -> bool:
    """Convert 1 or 0 to a bool."""
    return bool(as_integer(answer))


def as_done(answer: Answer) -> bool:
    """Convert OK to True, and nil (a failed condition) to False."""
    if answer is None:
        return False
    if answer != b"OK":
        raise _unexpected(answer)
    return True


def as_string(answer: Answer) -> bytes:
    """Expect a string."""
    if not isinstance(answer, bytes):
        raise _unexpected(answer)
    return answer


def as_string_or_none(answer: Answer) -> bytes | None:
    """Expect a string or nil."""
    return None if answer is None else as_string(answer)


def as_float(answer: Answer) -> float:
    """Convert a double or a numeric string to a float."""
    try:
        return float(answer) if isinstance(answer, float) else float(as_string(answer))
    except ValueError as error:
        raise _unexpected(answer) from error


def as_float_or_none(answer: Answer) -> float | None:
    """Like `as_float`, but allow nil."""
    return None if answer is None else as_float(answer)


def as_floats_or_none(answer: Answer) -> list[float | None]:
    """Expect an array of floats and nils."""
    return [as_float_or_none(item) for item in as_list(answer)]


def as_list(answer: Answer) -> list[Answer]:
    """Expect an array."""
    if not isinstance(answer, list):
        raise _unexpected(answer)
    return answer


def as_strings(answer: Answer) -> list[bytes]:
    """Expect an array of strings."""
    return [as_string(item) for item in as_list(answer)]


def as_strings_or_none(answer: Answer) -> list[bytes | None]:
    """Expect an array of strings and nils."""
    return [as_string_or_none(item) for item in as_list(answer)]


def as_strings_if_any(answer: Answer) -> list[bytes]:
    """Expect an array of strings, and treat nil as empty."""
    return [] if answer is None else as_strings(answer)


def as_set(answer: Answer) -> set[bytes]:
    """Convert an array of strings to a set."""
    return set(as_strings(answer))


def as_map(answer: Answer) -> dict[bytes, bytes]:
    """Expect a map from strings to strings."""
    if not isinstance(answer, dict):
        raise _unexpected(answer)
    return {as_string(key): as_string(value) for key, value in answer.items()}


def _pair(answer: Answer) -> tuple[Answer, Answer]:
    match answer:
        case [first, second]:
            return first, second
        case _:
            raise _unexpected(answer)


def as_pairs(answer: Answer) -> list[tuple[bytes, bytes]]:
    """Expect an array of string pairs."""
    return [(as_string(first), as_string(second)) for first, second in map(_pair, as_list(answer))]


def as_scored(answer: Answer) -> list[tuple[bytes, float]]:
    """Expect an array of (member, score) pairs."""
    return [(as_string(member), as_float(score)) for member, score in map(_pair, as_list(answer))]


def _position(answer: Answer) -> tuple[float, float]:
    longitude, latitude = _pair(answer)
    return as_float(longitude), as_float(latitude)


def as_positions(answer: Answer) -> list[tuple[float, float] | None]:
    """Expect an array of (longitude, latitude) pairs and nils."""
    return [None if item is None else _position(item) for item in as_list(answer)]


def as_places(answer: Answer) -> list[tuple[bytes, float, tuple[float, float]]]:
    """Expect an array of (member, distance, position) triples."""
    return [(as_string(name), as_float(distance), _position(at)) for name, distance, at in map(_three, as_list(answer))]


def as_entries(answer: Answer) -> list[tuple[bytes, dict[bytes, bytes]]]:
    """Convert stream entries to (ID, fields) pairs."""
    return [(as_string(entry), _fields(fields)) for entry, fields in map(_pair, as_list(answer))]


def _fields(answer: Answer) -> dict[bytes, bytes]:
    """Convert a flat list of fields and values to a dict. A pending entry that was deleted has nil instead."""
    strings = as_strings_if_any(answer)
    return dict(zip(strings[::2], strings[1::2], strict=True))


def as_streams(answer: Answer) -> dict[bytes, list[tuple[bytes, dict[bytes, bytes]]]]:
    """Convert an XREAD reply to entries by stream key, and treat nil as empty."""
    if answer is None:
        return {}
    if not isinstance(answer, dict):
        raise _unexpected(answer)
    return {as_string(key): as_entries(entries) for key, entries in answer.items()}


def as_claimed(answer: Answer) -> tuple[bytes, list[tuple[bytes, dict[bytes, bytes]]], list[bytes]]:
    """Convert an XAUTOCLAIM reply to (next ID, claimed entries, IDs of deleted entries)."""
    following, entries, gone = _three(answer)
    return as_string(following), as_entries(entries), as_strings(gone)


def as_claimed_ids(answer: Answer) -> tuple[bytes, list[bytes], list[bytes]]:
    """Convert an XAUTOCLAIM JUSTID reply to (next ID, claimed IDs, IDs of deleted entries)."""
    following, found, gone = _three(answer)
    return as_string(following), as_strings(found), as_strings(gone)


def _three(answer: Answer) -> tuple[Answer, Answer, Answer]:
    match answer:
        case [first, second, third]:
            return first, second, third
        case _:
            raise _unexpected(answer)


def as_info(answer: Answer) -> dict[str, bytes | int | None]:
    """Convert an XINFO map of strings and integers. Its keys always become `str`."""
    if not isinstance(answer, dict):
        raise _unexpected(answer)
    return {
        as_string(name).decode(): value if isinstance(value, int | None) else as_string(value)
        for name, value in answer.items()
    }


def as_stream_info(answer: Answer) -> dict[str, bytes | int | tuple[bytes, dict[bytes, bytes]] | None]:
    """Like `as_info`, but values may also be stream entries."""
    if not isinstance(answer, dict):
        raise _unexpected(answer)
    plain = as_info({name: value for name, value in answer.items() if not isinstance(value, list)})
    return {
        **plain,
        **{
            as_string(name).decode(): as_entries([value])[0]
            for name, value in answer.items()
            if isinstance(value, list)
        },
    }


def as_info_list(answer: Answer) -> list[dict[str, bytes | int | None]]:
    """Convert an array of XINFO maps."""
    return [as_info(item) for item in as_list(answer)]


def as_popped(answer: Answer) -> tuple[bytes, bytes] | None:
    """Expect (key, popped element) or nil."""
    if answer is None:
        return None
    key, element = _pair(answer)
    return as_string(key), as_string(element)


def as_scored_pop(answer: Answer) -> tuple[bytes, bytes, float] | None:
    """Expect (key, popped member, score) or nil."""
    match answer:
        case None:
            return None
        case [bytes(key), bytes(member), score]:
            return key, member, as_float(score)
        case _:
            raise _unexpected(answer)


def as_rank_and_score(answer: Answer) -> tuple[int, float] | None:
    """Expect (rank, score) or nil."""
    if answer is None:
        return None
    rank, score = _pair(answer)
    return as_integer(rank), as_float(score)


def as_map_page(answer: Answer) -> tuple[int, dict[bytes, bytes]]:
    """Convert an HSCAN reply to (cursor, values by field)."""
    cursor, found = as_page(answer)
    return cursor, dict(zip(found[::2], found[1::2], strict=True))


def as_scored_page(answer: Answer) -> tuple[int, list[tuple[bytes, float]]]:
    """Convert a ZSCAN reply to (cursor, list of (member, score))."""
    cursor, found = as_page(answer)
    return cursor, list(zip(found[::2], map(as_float, found[1::2]), strict=True))


def as_page(answer: Answer) -> tuple[int, list[bytes]]:
    """Convert a SCAN reply to (cursor, items)."""
    match answer:
        case [bytes(cursor), list(found)] if cursor.isdigit():
            return int(cursor), as_strings(found)
        case _:
            raise _unexpected(answer)


def as_time(answer: Answer) -> datetime:
    """Convert the seconds and microseconds of TIME to a time in UTC."""
    match answer:
        case [bytes(seconds), bytes(microseconds)] if seconds.isdigit() and microseconds.isdigit():
            return datetime.fromtimestamp(int(seconds), UTC).replace(microsecond=int(microseconds))
    raise _unexpected(answer)
