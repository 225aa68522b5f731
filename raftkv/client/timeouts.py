"""The message of a call that has timed out. It names the call, and gives the cause and the outcome once::

    modify() timed out after 5 s: n1 has no leader and cannot reach n2; ...; the request did not happen

The client knows only the command that it has sent. Each method through which the error passes puts its own name first,
so the message ends up with the one that the program has called. The outcome stays that of the last request.
"""

import functools
import inspect
import re
from collections.abc import Callable
from typing import Any, Final, cast

from raftkv.errors import RaftkvError

NOT_DONE: Final = "the request did not happen"
_TIMED_OUT: Final = " timed out after "
_CALL: Final = re.compile(rf"[\w .()|]+(?={_TIMED_OUT}[^ ]+ s: )")
_REPEATED: Final = re.compile(r"(?<=did not answer) within [^ ]+ s|; (?:the request|it) did not happen")
"""What the reason for one attempt says about time and outcome."""
_SYMPTOM: Final = re.compile(
    r"the node did not answer|(?:a node answered )?CLUSTERDOWN there was no leader for [^ ]+ s"
)
_LABELS: Final = {
    "__contains__": "the read",
    "__delitem__": "the deletion",
    "__getitem__": "the read",
    "__iter__": "the loop",
    "__len__": "len()",
    "__setitem__": "the assignment",
    "_send_read": "the read",
    "_send_read_blocking": "the read",
}


def cause_of(reason: str, known: str) -> str:
    """Combine the `reason` why the attempts have failed with the `known` outage, which replaces its mere symptoms."""
    last, _, earlier = _REPEATED.sub("", reason).partition(" (before that: ")
    reasons = dict.fromkeys(filter(None, (last, earlier.removesuffix(")"))))
    return "; ".join(filter(None, (*(one for one in reasons if not (known and _SYMPTOM.fullmatch(one))), known)))


def timed_out(call: str, timeout_s: float, cause: str) -> str:
    """Return the message without the outcome."""
    return f"{call}{_TIMED_OUT}{timeout_s:.3g} s: {cause}"


def name_call(error: RaftkvError, call: str) -> None:
    """If `error` reports a timeout, make it name `call`."""
    if len(error.args) == 1 and isinstance(text := error.args[0], str) and (found := _CALL.match(text)):
        error.args = (call + text[found.end() :],)


def named[Method: Callable[..., Any]](method: Method) -> Method:
    """Wrap a function or a coroutine function, so that its timeouts name it."""
    call = _LABELS.get(method.__name__, f"{method.__name__}()")

    def blocking(*args: Any, **kwargs: Any) -> Any:
        try:
            return method(*args, **kwargs)
        except RaftkvError as error:
            name_call(error, call)
            raise

    async def awaited(*args: Any, **kwargs: Any) -> Any:
        try:
            return await method(*args, **kwargs)
        except RaftkvError as error:
            name_call(error, call)
            raise

    return cast("Method", functools.wraps(method)(awaited if inspect.iscoroutinefunction(method) else blocking))
