"""`connect` and `connect_async`, which import the client only when they are called."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Literal, Unpack, overload

if TYPE_CHECKING:
    from collections.abc import Callable

    from raftkv.client import AsyncClient, Client
    from raftkv.client.base import ClientOptions


@overload
def connect(
    url: str, *, decode_responses: Literal[False] = False, **options: Unpack[ClientOptions]
) -> Client[bytes]: ...


@overload
def connect(url: str, *, decode_responses: Literal[True], **options: Unpack[ClientOptions]) -> Client[str]: ...


def connect(
    url: str, *, decode_responses: bool = False, **options: Unpack[ClientOptions]
) -> Client[bytes] | Client[str]:
    """Return a blocking client of the cluster at `url`, such as ``raftkv://h1:7001,h2:7001``.

    It connects on the first call. See `raftkv.client.Client` for the arguments and errors.
    """
    from raftkv.client import Client

    construct: Callable[..., Client[Any]] = Client  # the overloads need a literal `decode_responses`
    return construct(url, decode_responses=decode_responses, **options)


@overload
def connect_async(
    url: str, *, decode_responses: Literal[False] = False, **options: Unpack[ClientOptions]
) -> AsyncClient[bytes]: ...


@overload
def connect_async(
    url: str, *, decode_responses: Literal[True], **options: Unpack[ClientOptions]
) -> AsyncClient[str]: ...


def connect_async(
    url: str, *, decode_responses: bool = False, **options: Unpack[ClientOptions]
) -> AsyncClient[bytes] | AsyncClient[str]:
    """Return an asyncio client of the cluster at `url`. This function is not awaited.

    It connects on the first call. See `raftkv.client.Client` for the arguments and errors.
    """
    from raftkv.client import AsyncClient

    construct: Callable[..., AsyncClient[Any]] = AsyncClient  # the overloads need a literal `decode_responses`
    return construct(url, decode_responses=decode_responses, **options)
