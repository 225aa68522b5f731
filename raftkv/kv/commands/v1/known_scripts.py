"""Native implementations of the Lua scripts that popular libraries send, for machine version 1.

That version has no Lua interpreter. Each function repeats one script step by step, calling the same commands. It runs as
one logged command, so it is atomic, as in Redis. There are two differences: a script that fails has no effect at all,
and counters above 2^53 are returned exactly, where Lua would round them.

Every command that a script calls is charged to the budget of the one logged command (`kv.limits.cost_limits`).
"""

import math
import re
from collections.abc import Callable, Sequence
from typing import ClassVar, Final, NoReturn

from raftkv.errors import InvariantBroken
from raftkv.kv.command import Read, Spec, Write
from raftkv.kv.commands import (
    generic,
    hashes,
    lists,
    sets,
    sorted_sets,
    strings,
)
from raftkv.kv.replies import CommandError, Pairs, Reply, fail, reply_bytes
from raftkv.kv.state.keyspace import Changes
from raftkv.kv.versions import v4_names

STEPS_PER_CALL: Final = 10
"""Steps charged for each command that a script calls."""
_ARGUMENT_SHIFT: Final = 7
"""Passing 2**7 bytes to a command is one step of work: a loop may write one long argument many times."""

STEPS_PER_ELEMENT: Final = 8
"""Steps charged for each element that a script writes beyond its arguments."""

_COMMANDS: Final[dict[str, Spec]] = {
    spec.name: spec
    for family in (
        hashes,
        generic,
        lists,
        sets,
        sorted_sets,
        strings,
    )
    for spec in family.FAMILY.specs
}

_NUMBER: Final = re.compile(rb"-?[0-9]{1,300}(?:\.[0-9]{1,300})?")


class RunScript(Write, frozen=True, array_like=True, gc=False, tag=183):
    """Runs the known script with the SHA1 `script`."""

    logged_as: ClassVar[str] = "EVAL"

    script: str
    keys: tuple[bytes, ...]
    arguments: tuple[bytes, ...]

    def apply(self, changes: Changes) -> Reply:
        program = PROGRAMS.get(self.script)
        if program is None:
            return fail("this script is not known here; upgrade raftkv on every node before it is used")
        reply = program(_Calls(changes, self.script), self.keys, self.arguments)
        changes.budget.answer(reply_bytes(reply))
        return reply


class _Calls:
    """The equivalent of `redis.call` for one run of a script.

    Args:
        changes: the keyspace.
        script: the script's SHA1, for error messages.
    """

    def __init__(self, changes: Changes, script: str) -> None:
        self._changes = changes
        self._script = script

    @property
    def clock_ms(self) -> int:
        """The time that TIME would return: the wall clock according to the log, which is the same on every replica."""
        return self._changes.to_wall_time(self._changes.clock_ms)

    def make(self, elements: int) -> None:
        """Charge for writing `elements` elements that were not arguments.

        Raises:
            CommandError: the budget is exhausted.
        """
        self._changes.spend(STEPS_PER_ELEMENT * elements)

    def call(self, line: int, name: str, *args: bytes) -> Reply:
        """Call a command as the script does at `line`, and return its reply.

        Raises:
            CommandError: the command failed, and so does the script.
        """
        self._changes.budget.step(STEPS_PER_CALL)
        self._changes.work(sum(map(len, args)) >> _ARGUMENT_SHIFT)
        v4_names.check_keys(args if name == "del" else args[:1])
        try:
            request = (name.encode(), *args)
            command = _COMMANDS[name].parse(request)
            v4_names.check_stored_names(name, request)
            if not isinstance(command, (Read, Write)):
                raise InvariantBroken(f"a script called {name}, which is not a state machine command")
            return command.apply(self._changes)
        except CommandError as error:
            self.refuse(line, error)

    def count(self, line: int, name: str, *args: bytes) -> int:
        """Like `call`, for an integer reply."""
        reply = self.call(line, name, *args)
        return reply if isinstance(reply, int) else self._unexpected(name, reply)

    def text(self, line: int, name: str, *args: bytes) -> bytes | None:
        """Like `call`, for a string or nil reply."""
        reply = self.call(line, name, *args)
        return reply if reply is None or isinstance(reply, bytes) else self._unexpected(name, reply)

    def refuse(self, line: int, error: CommandError) -> NoReturn:
        """Raise `error` with the script and line appended, as Redis does."""
        code, message = error.failure.code, error.failure.message
        fail(f"{message} script: {self._script}, on @user_script:{line}.", code)

    def _unexpected(self, name: str, reply: Reply) -> NoReturn:
        raise InvariantBroken(f"unexpected reply to {name} in a script: {reply!r}")


type Run = Callable[[_Calls, tuple[bytes, ...], tuple[bytes, ...]], Reply]


# Numbers, which in Lua are all doubles.


def _number(data: bytes) -> float:
    """Convert an argument like Lua's `tonumber`."""
    return float(data)


def _format_number(number: float) -> bytes:
    """Format a number as Redis does when a script passes it to a command."""
    return b"%.17g" % number


# django-redis: increment a counter, optionally only if it exists.


def _increase_existing(calls: _Calls, keys: tuple[bytes, ...], arguments: tuple[bytes, ...]) -> Reply:
    if calls.call(2, "exists", keys[0]) == 1:
        return calls.call(4, "incrby", keys[0], arguments[0])
    return None


def _increase(calls: _Calls, keys: tuple[bytes, ...], arguments: tuple[bytes, ...]) -> Reply:
    return calls.call(2, "incrby", keys[0], arguments[0])


# RQ: create a job with a unique ID at most once.


def _enqueue_once(calls: _Calls, keys: tuple[bytes, ...], arguments: tuple[bytes, ...]) -> Reply:
    job, queue = keys
    name, end, ttl, *fields = arguments
    if not _make_job(calls, job, fields, _number(ttl), (10, 16, 22)):
        return 0
    if end == b"L":
        calls.call(27, "lpush", queue, name)
    elif end == b"R":
        calls.call(29, "rpush", queue, name)
    return 1


def _schedule_once(calls: _Calls, keys: tuple[bytes, ...], arguments: tuple[bytes, ...]) -> Reply:
    job, registry, queues = keys
    name, ttl, due, queue, *fields = arguments
    if not _make_job(calls, job, fields, _number(ttl), (12, 18, 24)):
        return 0
    calls.call(28, "zadd", registry, _format_number(_number(due)), name)
    calls.call(31, "sadd", queues, queue)
    return 1


def _make_job(calls: _Calls, job: bytes, fields: Sequence[bytes], ttl: float, lines: tuple[int, int, int]) -> bool:
    """Create the job unless it exists, and return whether it was created. `lines` are those of EXISTS,
    HSET and EXPIRE."""
    asks, fills, expires = lines
    if calls.call(asks, "exists", job) == 1:
        return False
    if fields:
        calls.call(fills, "hset", job, *fields)
    if ttl > 0:
        calls.call(expires, "expire", job, _format_number(ttl))
    return True


# RQ: scheduler locks.


def _acquire_lock(calls: _Calls, keys: tuple[bytes, ...], arguments: tuple[bytes, ...]) -> Reply:
    owner = calls.text(6, "get", keys[0])
    if owner is None:
        calls.call(8, "set", keys[0], arguments[0], b"EX", arguments[1])
        return 1
    if owner == arguments[0]:
        calls.call(11, "expire", keys[0], arguments[1])
        return 2
    return 0


def _release_lock(calls: _Calls, keys: tuple[bytes, ...], arguments: tuple[bytes, ...]) -> Reply:
    if calls.text(5, "get", keys[0]) == arguments[0]:
        return calls.call(6, "del", keys[0])
    return 0


# RQ: empty a queue.


def _empty_queue(calls: _Calls, keys: tuple[bytes, ...], _: tuple[bytes, ...]) -> Reply:
    return _empty(calls, keys[0], (b"rq:job:", b"rq:results:"), 7)


def _empty_queue_before_results(calls: _Calls, keys: tuple[bytes, ...], _: tuple[bytes, ...]) -> Reply:
    return _empty(calls, keys[0], (b"rq:job:",), 6)


def _empty(calls: _Calls, queue: bytes, prefixes: tuple[bytes, ...], line: int) -> int:
    """Delete all jobs in the queue and return their number. `line` is the line of the script's LPOP."""
    count = 0
    while (job := calls.text(line, "lpop", queue)) is not None:
        calls.call(line + 6, "del", *(prefix + job for prefix in prefixes))
        calls.call(line + 7, "del", b"rq:job:" + job + b":dependents")
        count += 1
    return count


# RQ: concurrency limits.


def _promote(calls: _Calls, keys: tuple[bytes, ...], arguments: tuple[bytes, ...], above: int = 0) -> Reply:
    """Move waiting jobs to their queues while the limit allows. `above` offsets the line numbers, for scripts that
    embed this one."""
    allowed, waiting = keys[:2]
    concurrency, now, since, queue_prefix, job_prefix = arguments[:5]
    promoted: list[Reply] = []
    while calls.count(above + 9, "zcard", allowed) < _number(concurrency):
        popped = calls.call(above + 10, "zpopmin", waiting)
        if not popped:
            break
        job = popped[0] if isinstance(popped, list) else popped.pairs[0][0] if isinstance(popped, Pairs) else None
        if not isinstance(job, bytes):
            raise InvariantBroken(f"unexpected reply to zpopmin in a script: {popped!r}")
        fields = calls.call(above + 16, "hmget", job_prefix + job, b"origin", b"status", b"enqueue_at_front")
        if not isinstance(fields, list):
            raise InvariantBroken(f"unexpected reply to hmget in a script: {fields!r}")
        origin, status, at_front = fields
        if not isinstance(origin, bytes) or status != b"rate_limited":
            continue
        calls.call(above + 20, "zadd", allowed, _format_number(_number(now)), job)
        if at_front == b"1":
            calls.call(above + 22, "lpush", queue_prefix + origin, job)
        else:
            calls.call(above + 24, "rpush", queue_prefix + origin, job)
        calls.call(above + 26, "hset", job_prefix + job, b"status", b"queued", b"enqueued_at", since)
        promoted.append(job)
    return promoted


def _release_and_promote(calls: _Calls, keys: tuple[bytes, ...], arguments: tuple[bytes, ...]) -> Reply:
    calls.call(1, "zrem", keys[0], arguments[5])
    return _promote(calls, keys, arguments, above=1)


def _release_stale_and_promote(calls: _Calls, keys: tuple[bytes, ...], arguments: tuple[bytes, ...]) -> Reply:
    allowed, _, job, executions = keys
    if calls.text(2, "hget", job, b"status") in (b"queued", b"started"):
        return []
    if calls.count(6, "zcount", executions, b"(" + arguments[1], b"+inf") > 0:
        return []
    if calls.count(9, "zrem", allowed, arguments[5]) == 0:
        return []
    return _promote(calls, keys, arguments, above=11)


def _delete_limit(calls: _Calls, keys: tuple[bytes, ...], arguments: tuple[bytes, ...]) -> Reply:
    allowed, waiting, settings, limits = keys
    if calls.count(2, "zcard", allowed) == 0 and calls.count(2, "zcard", waiting) == 0:
        calls.call(3, "srem", limits, arguments[0])
        calls.call(4, "del", allowed, waiting, settings)
        return 1
    return 0


# Celery: the queues bound to an exchange, and their expiry.


def _refresh_binding(calls: _Calls, keys: tuple[bytes, ...], arguments: tuple[bytes, ...]) -> Reply:
    member, exchange, ttl_ms = arguments
    calls.call(2, "sadd", keys[0], member)
    calls.call(5, "zadd", keys[1], b"GT", _format_number(calls.clock_ms + _number(ttl_ms)), exchange)
    return None


def _sweep_bindings(calls: _Calls, keys: tuple[bytes, ...], arguments: tuple[bytes, ...]) -> Reply:
    table, permanent, most = arguments
    overdue = calls.call(
        4, "zrangebyscore", keys[0], b"-inf", b"%d" % calls.clock_ms, b"LIMIT", b"0", _format_number(_number(most))
    )
    exchanges = [each for each in overdue if isinstance(each, bytes)] if isinstance(overdue, list) else []
    for exchange in exchanges:
        if calls.call(7, "exists", permanent + exchange) == 0:
            calls.call(8, "del", table + exchange)
        calls.call(10, "zrem", keys[0], exchange)
    return len(exchanges)


# Celery: collect the results of a chord, and choose the worker that runs its callback.


def _return_part(calls: _Calls, keys: tuple[bytes, ...], arguments: tuple[bytes, ...]) -> Reply:
    results, difference, size, done, group, claim = keys
    task, value, ordered, place, ttl, group_ttl, claim_ttl, token = arguments
    if calls.text(9, "get", claim) == b"done":
        return [-1, 0, 0, 0]
    if calls.call(17, "sismember", done, task + b":" + place) == 0:
        if ordered == b"1":
            calls.call(19, "zadd", results, place, value)
        else:
            calls.call(21, "rpush", results, value)
        calls.call(23, "sadd", done, task + b":" + place)
    ready = calls.call(27, "zcount", results, b"-inf", b"+inf") if ordered == b"1" else calls.call(29, "llen", results)
    if _number(ttl) > 0:
        for key in (results, difference, size, done):
            calls.call(33, "expire", key, _format_number(_number(ttl)))
        if _number(group_ttl) > 0:
            calls.call(36, "expire", group, _format_number(_number(group_ttl)))
    more, wanted = calls.text(40, "get", difference), calls.text(41, "get", size)
    claimed = 0
    if wanted is not None and ready == _stored_number(wanted) + _stored_number(more or b"0"):
        claimed = int(calls.call(44, "set", claim, token, b"NX", b"EX", _format_number(_number(claim_ttl))) is not None)
    return [ready, more, wanted, claimed]


def _stored_number(data: bytes) -> float:
    """Parse a number that Celery has stored."""
    return _number(data) if _NUMBER.fullmatch(data) else fail("the size of the chord is not a number")


def _delete_chord(calls: _Calls, keys: tuple[bytes, ...], arguments: tuple[bytes, ...]) -> Reply:
    claim, *rest = keys
    token, ttl = arguments
    if calls.text(10, "get", claim) != token:
        return 0
    calls.call(11, "del", *rest)
    if _number(ttl) > 0:
        calls.call(13, "set", claim, b"done", b"EX", _format_number(_number(ttl)))
    return 1


def _extend_claim(calls: _Calls, keys: tuple[bytes, ...], arguments: tuple[bytes, ...]) -> Reply:
    claim, size = keys
    token, ttl = arguments[0], _format_number(_number(arguments[1]))
    owner = calls.text(5, "get", claim)
    if owner == token:
        return calls.call(6, "expire", claim, ttl)
    if owner is None and calls.call(8, "exists", size) == 1:
        return int(calls.call(9, "set", claim, token, b"EX", ttl, b"NX") is not None)
    return 0


# Huey: pop the tasks that are due.


def _take_due(calls: _Calls, keys: tuple[bytes, ...], arguments: tuple[bytes, ...]) -> Reply:
    now = _format_number(_number(arguments[0]))
    due = calls.call(2, "zrangebyscore", keys[0], b"-inf", now)
    calls.call(3, "zremrangebyscore", keys[0], b"-inf", now)
    return due


# The `limits` library, used by Flask-Limiter and SlowAPI: fixed, moving and sliding rate-limit windows.


def _count_until(calls: _Calls, keys: tuple[bytes, ...], arguments: tuple[bytes, ...]) -> Reply:
    ttl, amount = arguments
    count = calls.count(3, "incrby", keys[0], _format_number(_number(amount)))
    if count == _number(amount):
        calls.call(6, "expire", keys[0], ttl)
    return count


def _read_moving_window(calls: _Calls, keys: tuple[bytes, ...], arguments: tuple[bytes, ...]) -> Reply:
    since, count = map(_number, arguments)
    low, high = 0, int(count) - 1
    while low <= high:
        middle = (low + high) // 2
        moment = _optional_number(calls.text(11, "lindex", keys[0], b"%d" % middle))
        low, high = (middle + 1, high) if moment is not None and moment >= since else (low, middle - 1)
    oldest = _optional_number(calls.text(28, "lindex", keys[0], b"%d" % (low - 1))) if low else None
    return None if oldest is None else [b"%.14g" % oldest, low]


def _enter_moving_window(calls: _Calls, keys: tuple[bytes, ...], arguments: tuple[bytes, ...]) -> Reply:
    now, most, ttl, amount = map(_number, arguments)
    if amount > most:
        return None
    entry = _optional_number(calls.text(10, "lindex", keys[0], _format_number(most - amount)))
    if entry is not None and entry >= now - ttl:
        return None
    if amount > _MAX_ENTRIES:
        fail(f"this script supports at most {_MAX_ENTRIES} entries per call")
    if amount >= 1:
        calls.make(int(amount))
        calls.call(21, "lpush", keys[0], *[_format_number(now)] * int(amount))
    calls.call(23, "ltrim", keys[0], b"0", _format_number(most - 1))
    calls.call(24, "expire", keys[0], _format_number(ttl))
    return 1


def _optional_number(entry: bytes | None) -> float | None:
    return None if entry is None or _NUMBER.fullmatch(entry) is None else _number(entry)


_MAX_ENTRIES: Final = 5000
"""The most entries that the original script pushes in one call."""


def _read_sliding_window(calls: _Calls, keys: tuple[bytes, ...], arguments: tuple[bytes, ...]) -> Reply:
    before, now = keys
    width_ms = _number(arguments[0]) * 1000
    counts = [
        calls.call(2, "get", before),
        calls.call(3, "pttl", before),
        calls.call(4, "get", now),
        calls.call(5, "pttl", now),
    ]
    if not _shift_window(calls, keys, width_ms, calls.count(5, "pttl", now), 9):
        return counts
    return [
        calls.call(11, "get", before),
        calls.call(12, "pttl", before),
        calls.call(13, "get", now),
        calls.call(14, "pttl", now),
    ]


def _enter_sliding_window(calls: _Calls, keys: tuple[bytes, ...], arguments: tuple[bytes, ...]) -> Reply:
    before, now = keys
    most, width_ms, amount = _number(arguments[0]), _number(arguments[1]) * 1000, _number(arguments[2])
    if width_ms <= 0:
        fail("this script requires a window longer than 0 seconds")
    if amount > most:
        return None
    _shift_window(calls, keys, width_ms, calls.count(11, "pttl", now), 15)
    count_before = _optional_number(calls.text(19, "get", before)) or 0.0
    left_ms = max(calls.count(20, "pttl", before), 0)
    count = _optional_number(calls.text(21, "get", now)) or 0.0
    weighted = count_before * left_ms / width_ms  # may be infinite if another program wrote the key
    if (math.floor(weighted) if math.isfinite(weighted) else weighted) + count + amount > most:
        return None
    if calls.call(38, "exists", now) == 1:
        calls.call(39, "incrby", now, _format_number(amount))
    else:
        calls.call(42, "set", now, _format_number(amount), b"PX", _format_number(width_ms * 2))
    return 1


def _shift_window(calls: _Calls, keys: tuple[bytes, ...], width_ms: float, left_ms: int, line: int) -> bool:
    """Start a new window if the current one has ended, and return whether it had."""
    if not 0 < left_ms < width_ms:
        return False
    calls.call(line, "rename", keys[1], keys[0])
    calls.call(line + 1, "set", keys[1], b"0", b"PX", _format_number(left_ms + width_ms))
    return True


PROGRAMS: Final[dict[str, Run]] = {
    # django-redis 5.4 to 7.0
    "f4a7da3e5d8ea3b46642af08427151cae0190400": _increase_existing,
    "4d15273b16b10c15e1d9202cbe93c959ab7d250b": _increase,
    # RQ 2.12 and 3.0
    "5cee5213d2ee93f19f93badbfc1c8abbccde5baf": _enqueue_once,
    "10808fbebdc9b5ffafa2b7f5f2ce29a5bc6a1e07": _schedule_once,
    "4227fa753143e6f652e2e185d254964b3a7413a5": _acquire_lock,
    "d44df6e1a0e76df1009084a91af26cc23ac035a9": _release_lock,
    # RQ 2.0 to 2.12, and 3.0, with the default key prefix
    "0f72f97be1eabbfce0148fd466da8c4ad73236fe": _empty_queue_before_results,
    "b3ee5dcfdd9c987f22a7271c7eea4d326e2f58d6": _empty_queue,
    # RQ 3.0
    "5b83f28203fe8c5d659dad4a4d9cb09dddab19fe": _promote,
    "a716b92c4190e42558ccd53d80fe6b942719be32": _release_and_promote,
    "4ce96f07c3f3cca3ca58da6fbeb7d07ebf1e23d4": _release_stale_and_promote,
    "cfc2f03eedca3549565274b1b2452765456ea38c": _delete_limit,
    # Huey 2 and 3
    "4f30a2b0c2d7759adb15efd0d270a583531c67e2": _take_due,
    # limits 5.8
    "628bd136a573a06b346879695681af12ccef300f": _count_until,
    "ad795214f59fe26d6fdec07973836dd16586f5ec": _read_moving_window,
    "741eab638ba93ed71020bb821c45c022d0fa02c4": _enter_moving_window,
    "e7a0a27d4101baabb124af209bb0245197a359a1": _read_sliding_window,
    "e8ac2a60cb040b0dbb56815a1e9c6fd032ce62e7": _enter_sliding_window,
    # Celery and kombu 5.7
    "ef7a9e205fbaf46bf959e1522ff796622fc676c7": _refresh_binding,
    "9a2b966a0a2d2d0e36ec32bc30fc89342b94a4bf": _sweep_bindings,
    "b8fc152c83a7e634103ccebd49dcd3146a8f4366": _return_part,
    "59d7aab41242d82196947ba8926cab712416da4f": _delete_chord,
    "dc87180d6bcb7f73c7275eb0fe7a70baf0a8b7c7": _extend_claim,
}
"""The known scripts, by SHA1."""
