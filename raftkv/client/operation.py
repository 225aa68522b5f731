"""Methods that are written once, as coroutines, and serve both a blocking class and an asyncio class::

    @operation
    async def add(self, member: Member) -> bool: ...

A blocking class awaits only things that block instead of suspending, so `run_blocking` can run the coroutine to
completion without an event loop.
"""

import functools
from collections.abc import Callable, Coroutine
from types import MethodType
from typing import Any, Concatenate, overload

from raftkv.client.timeouts import name_call, named
from raftkv.errors import InvariantBroken, RaftkvError


class BlockingOperations:
    """Marks a class whose operations block."""


class AsyncOperations:
    """Marks a class whose operations are coroutines."""


def run_blocking[Result](work: Coroutine[Any, Any, Result]) -> Result:
    """Run a coroutine that never suspends and return its result."""
    try:
        work.send(None)
    except StopIteration as end:
        result: Result = end.value
        return result
    work.close()
    raise InvariantBroken("a blocking operation suspended its coroutine")


async def result_of(owner: object, returned: Any) -> Any:
    """Return the result of a call that has blocked if `owner` blocks, and that must be awaited otherwise."""
    return returned if isinstance(owner, BlockingOperations) else await returned


class Operation[**P, Result]:
    """Descriptor for a method that blocks on a blocking class and is a coroutine on an asyncio class.

    `awaited` is `work` with its timeouts named, which the asyncio classes call.
    """

    def __init__(
        self, work: Callable[Concatenate[Any, P], Coroutine[Any, Any, Result]], awaited: Callable[..., Any]
    ) -> None:
        @functools.wraps(work)
        def call(self: Any, *args: P.args, **kwargs: P.kwargs) -> Result:
            try:
                return run_blocking(work(self, *args, **kwargs))
            except RaftkvError as error:
                name_call(error, f"{work.__name__}()")
                raise

        self._work = awaited
        self._call = call
        self.__doc__ = work.__doc__

    @overload
    def __get__(self, instance: None, owner: type) -> Callable[..., Any]: ...

    @overload
    def __get__(self, instance: BlockingOperations, owner: type) -> Callable[P, Result]: ...

    @overload
    def __get__(self, instance: AsyncOperations, owner: type) -> Callable[P, Coroutine[Any, Any, Result]]: ...

    def __get__(self, instance: object, owner: type) -> Callable[..., Any]:
        function: Callable[..., Any] = self._call if issubclass(owner, BlockingOperations) else self._work
        return function if instance is None else MethodType(function, instance)


def operation[**P, Result](work: Callable[Concatenate[Any, P], Coroutine[Any, Any, Result]]) -> Operation[P, Result]:
    """Decorate a coroutine method so that both the blocking and the asyncio classes can inherit it."""
    return Operation(work, named(work))
