"""The `replicated` decorators, and the delivery of outcomes to synchronous callers.

The decorators wrap PySyncObj's and add three things: a method's exception reaches the caller unchanged, a decorator's
`timeout` is honoured, and a call that times out reports whether it may have been applied.
"""

import functools
import sys
import threading
from collections.abc import Callable
from typing import Any, Final, overload

from pysyncobj import FAIL_REASON, SyncObjException
from pysyncobj.syncobj import AsyncResult as _AsyncResult
from pysyncobj.syncobj import replicated as _replicated

from raftkv.errors import Busy, InvalidRequest, RaftkvError, Refused
from raftkv.objects.syncobj.state import MethodResult

Function = Callable[..., Any]
Callback = Callable[[Any, Any], object]
"""Receives the method's result (or None) and a `FAIL_REASON` (or the exception that the method raised)."""

UNKNOWN_OUTCOME: Final[int] = getattr(FAIL_REASON, "UNKNOWN_OUTCOME", 7)


class AsyncResult(_AsyncResult):  # type: ignore[misc]  # pysyncobj has no types
    """A waitable result. Pass `onResult` as a callback; `event` is set once `result` and `error` are available."""


class MethodRaised(SyncObjException):  # type: ignore[misc]  # pysyncobj has no types
    """The method raised `__cause__` on every replica.

    Callers see this wrapper only for methods with PySyncObj's own decorators, such as those of the batteries.
    """


class Waiting(threading.Event):
    """Replaces the event on which PySyncObj's decorator waits, because only its `wait` call knows the timeout."""

    def __init__(self) -> None:
        super().__init__()
        self.withdraw: Callable[[float], object] = lambda timeout_s: None
        """Called with the timeout when it expires. It must produce an outcome."""
        self.outcome: object = None
        self.advice: Callable[[], str] = str
        """Returns what the program's operator must do before a call can succeed, or "" if nothing is known."""

    def wait(self, timeout: float | None = None) -> bool:
        """Wait up to `timeout` seconds for the outcome.

        Raises:
            MethodRaised: The method raised an exception.
            SyncObjException: The call failed or timed out. Its `__cause__` says whether it may have been applied.
        """
        if not super().wait(timeout):
            self.withdraw(timeout or 0.0)
            super().wait()
            if isinstance(self.outcome, RaftkvError):
                raise self._failure("Timeout") from self.outcome
        if isinstance(self.outcome, MethodResult) and self.outcome.error is not None:
            raise MethodRaised(self.outcome.error) from self.outcome.error
        if isinstance(self.outcome, RaftkvError):
            raise self._failure(reason_of(self.outcome)) from self.outcome
        return True

    def _failure(self, code: object) -> Exception:
        advice = self.advice()
        error: Exception = SyncObjException(code, advice) if advice else SyncObjException(code)
        return error


def reason_of(outcome: object) -> Any:
    """Return the callback's second argument for `outcome`: a `FAIL_REASON` or the method's exception."""
    if isinstance(outcome, MethodResult):
        return FAIL_REASON.SUCCESS if outcome.error is None else outcome.error
    if isinstance(outcome, Busy):
        return FAIL_REASON.QUEUE_FULL
    if isinstance(outcome, Refused):
        return FAIL_REASON.MISSING_LEADER
    return FAIL_REASON.REQUEST_DENIED if isinstance(outcome, InvalidRequest) else UNKNOWN_OUTCOME


@overload
def replicated(function: Function, /) -> Function: ...


@overload
def replicated(*, ver: int = 0) -> Callable[[Function], Function]: ...


def replicated(function: Function | None = None, /, *, ver: int = 0) -> Any:
    """Mark a method as replicated, so that every replica runs it. Use it with or without parentheses.

    By default a call returns None at once and is applied later. The method accepts three extra keyword arguments:

    - `callback` receives the result and a `FAIL_REASON`.
    - `sync=True` waits, then returns the method's result or raises its exception. If replication fails, the call raises
      `SyncObjException`, whose `__cause__` is `Uncertain` if the call may have been applied.
    - `timeout` limits that wait, in seconds.

    Args:
        function: The method, when the decorator is used without parentheses.
        ver: The code version from which this implementation replaces the previous one.
    """
    if function is not None:
        return _decorated(function, ver, {}, sys._getframe(1).f_locals)
    return lambda function: _decorated(function, ver, {}, sys._getframe(1).f_locals)


@overload
def replicated_sync(function: Function, /) -> Function: ...


@overload
def replicated_sync(*, ver: int = 0, timeout: float | None = None) -> Callable[[Function], Function]: ...


def replicated_sync(function: Function | None = None, /, *, ver: int = 0, timeout: float | None = None) -> Any:
    """Like `replicated`, but calls wait by default. `timeout` is their default limit in seconds."""
    usual: dict[str, object] = {"sync": True, "timeout": timeout}
    if function is not None:
        return _decorated(function, ver, usual, sys._getframe(1).f_locals)
    return lambda function: _decorated(function, ver, usual, sys._getframe(1).f_locals)


def _decorated(function: Function, ver: int, usual: dict[str, object], namespace: dict[str, Any]) -> Function:
    """Wrap `function`, and also store it in the class `namespace` as ``name_vN``, since later versions shadow it."""
    call = _replicated(ver=ver)(function)

    def made(name: str) -> Function:
        @functools.wraps(function)
        def method(self: object, *args: Any, **kwargs: Any) -> Any:
            if "_doApply" not in kwargs:
                kwargs = {**usual, **kwargs}
            try:
                return call(self, *args, **kwargs)
            except MethodRaised as raised:
                error = raised.__cause__
            raise error or SyncObjException("the method raised")

        method.__name__ = name
        vars(method).update(replicated=True, ver=ver, origName=function.__name__)
        return method

    alias = f"{function.__name__}_v{ver}"
    namespace[alias] = made(alias)
    return made(function.__name__)
