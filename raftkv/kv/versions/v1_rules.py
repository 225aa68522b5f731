"""The rules of machine version 1 that later versions have replaced. They are frozen.

Replies are stored in sessions and enter the digest, so a version 1 entry must get the replies that the first release
gave it, byte for byte: in a mixed cluster, and whenever an old log is replayed. This module holds what differs: the
limits, the budget and the error texts.

`ERROR_TEXTS` has a row for each error that can arise while an entry is applied and that version 2 reworded. Version 2
is released too, so a further rewording needs a switch in `Rules`. Errors that are found while a request is parsed need
neither. Some of those travel inside a command and are raised when it is applied; they are Redis's texts and must not
get a row, because a version 1 node stores them as they come.
"""

import re
from functools import cache
from string import Formatter
from typing import Final, NoReturn

from raftkv.kv.limits.cost_limits import Budget, Limit
from raftkv.kv.limits.size_limits import SizeLimits
from raftkv.kv.replies import Failure, Reply, fail

ERROR_TEXTS: Final[tuple[tuple[str, str], ...]] = (
    (
        "the command would visit more than {limit} elements, the limit for one write; split it into smaller commands",
        "the command would visit more than {limit} elements; ask for less",
    ),
    (
        "RAFTKV.ONCE must contain exactly one write; the command had no effect",
        "this is not one write; it had no effect",
    ),
    (
        "idle times are not tracked",
        "idle times are not kept",
    ),
    (
        "session commands cannot be nested in another command",
        "commands of sessions cannot be part of another command",
    ),
    (
        "the command was executed, but its reply was omitted: a transaction's replies are limited to {limit} bytes",
        "the command was executed, but not answered: the replies to one transaction have {limit} bytes at most",
    ),
    (
        "the command would visit or move too many list elements; the limit for one write is {limit} steps",
        "the command would visit or move more elements than one write may: it takes more than {limit} steps",
    ),
    (
        "the keys cannot be counted inside a transaction",
        "the number of keys cannot be told inside of a transaction",
    ),
    (
        "the keys cannot be scanned inside a transaction",
        "the keys cannot be visited inside of a transaction",
    ),
    (
        "the random elements exceed the reply limit of {limit} bytes; use a smaller count",
        "more than {limit} bytes were drawn; ask for less",
    ),
    (
        "the session is unknown or has expired; the command had no effect",
        "this session is not known, or no more; the command had no effect",
    ),
    (
        "the session's previous command has not been applied; this one had no effect",
        "the command before this one has not been applied in its session; this one had no effect",
    ),
    (
        "the size of the chord is not a number",
        "the size of a chord is no number",
    ),
    (
        "the string would grow to {size} bytes; the limit is {limit} bytes",
        "the string would have {size} bytes; no command makes one longer than {limit} bytes",
    ),
    (
        "the value exceeds the element limit of RESTORE, {limit} elements",
        "the value has more elements than one command may write",
    ),
    (
        "the value exceeds the size limit of RESTORE, {limit} bytes",
        "the value is longer than one command may write",
    ),
    (
        (
            "the value takes too long to decompress: the limit is {limit} LZF tokens; "
            "set rdbcompression to no on the server that dumps it"
        ),
        "the value is compressed in too many pieces; set rdbcompression to no where it is dumped",
    ),
    (
        "this blocking command has already timed out",
        "the client was told before that there was nothing",
    ),
    (
        "this script requires a window longer than 0 seconds",
        "this script is known with windows of some seconds only",
    ),
    (
        "this script supports at most {limit} entries per call",
        "this script is known with {limit} entries at a time only",
    ),
)
"""Pairs of (current text, version 1 text), without the error code. `{name}` stands for a part that varies."""

_SCRIPT_SUFFIX: Final = r"(?P<script_suffix> script: \w+, on @user_script:\d+\.)?"
"""The suffix that a script appends to the error of a command that it called."""

_SESSION_CODES: Final = frozenset(("NOSESSION", "GAP", "FORGOTTEN", "ENDED"))

SIZE_LIMITS: Final = SizeLimits(
    elements=100_000,
    list_steps=100_000,
    string_bytes=8 << 20,
    name_bytes=64 << 10,
    member_bytes=64 << 10,
    reply_bytes=16 << 20,
    combined_bytes=64 << 20,
    lzf_tokens=600_000,
    steps_per_member=1,
    steps_per_field_ttl=15,
)

MAX_STEPS: Final = 300_000
MAX_HELD_BYTES: Final = 256 << 20
MAX_ANSWERED_BYTES: Final = 64 << 20

_SHARED: Final = "commands that came together would"

_BUDGET_TEXTS: Final = {
    Limit.STEPS: f"{_SHARED} visit too many elements; send fewer of them together",
    Limit.WRITTEN: f"{_SHARED} write too much of long values anew; send fewer of them together",
    Limit.ANSWERED: f"{_SHARED} answer with too much of long values; send fewer of them together",
    Limit.READ: f"{_SHARED} read too much of long values; send fewer of them together",
}


class SharedBudget(Budget):
    """The version 1 budget. All commands of an entry share one, a command that exceeds it is refused, and none is
    deferred."""

    def limits(self) -> tuple[int, int, int]:
        return MAX_STEPS, MAX_HELD_BYTES, MAX_ANSWERED_BYTES

    def begin_command(self) -> bool:
        """A command gets only what the commands before it have left."""
        return True

    def overhead(self, steps: int) -> None:
        self.step(steps)

    def work(self, steps: int) -> None:
        """Work has no limit. It only moves the entry off the event loop."""
        self.worked += steps
        self._check_inline_limit()

    def has_refused(self, reply: Reply) -> bool:
        return is_budget_refusal(reply)

    def _refuse(self, limit: Limit) -> NoReturn:
        fail(_BUDGET_TEXTS[limit])


def is_budget_refusal(reply: Reply) -> bool:
    """Whether `reply` refuses a command because its version 1 entry ran out of budget. The command may succeed in
    another entry."""
    return isinstance(reply, Failure) and reply.message.startswith(_SHARED)


def frozen_reply(reply: Reply) -> Reply:
    """`reply` with version 1 error texts. Errors nest one level deep, in the reply to a transaction."""
    if type(reply) is Failure:
        return frozen_error(reply)
    if type(reply) is list and Failure in map(type, reply):
        return [frozen_error(each) if type(each) is Failure else each for each in reply]
    return reply


def frozen_session_reply(reply: Reply) -> Reply:
    """`frozen_reply` for the reply to a session command. Only the session's own errors are translated: any other reply
    was translated when it was produced, or came inside the command and is stored as it is."""
    return frozen_error(reply) if type(reply) is Failure and reply.code in _SESSION_CODES else reply


def frozen_error(error: Failure) -> Failure:
    """`error` with its version 1 text."""
    for pattern, old in _translations(ERROR_TEXTS):
        found = pattern.fullmatch(error.message)
        if found is not None:
            return Failure(error.code, old.format_map(found.groupdict()) + (found["script_suffix"] or ""))
    return error


@cache
def _translations(rows: tuple[tuple[str, str], ...]) -> list[tuple[re.Pattern[str], str]]:
    return [(_pattern(current), old) for current, old in rows]


def _pattern(template: str) -> re.Pattern[str]:
    parts = (re.escape(text) + (f"(?P<{name}>.*?)" if name else "") for text, name, _, _ in Formatter().parse(template))
    return re.compile("".join(parts) + _SCRIPT_SUFFIX, re.DOTALL)
