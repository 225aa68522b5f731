"""`connect` and `connect_async`, which import the client only when they are called."""

from __future__ import annotations

from typing import TYPE_CHECKING, Literal, overload

if TYPE_CHECKING:
    from raftkv.client import AsyncClient, Client
    from raftkv.tls.client import FilePath


@overload
def connect(
    url: str,
    *,
    timeout: float | None = None,
    max_connections: int | None = None,
    decode_responses: Literal[False] = False,
    db: int | None = None,
    username: str | None = None,
    password: str | None = None,
    tls_ca: FilePath | None = None,
    tls_cert: FilePath | None = None,
    tls_key: FilePath | None = None,
) -> Client[bytes]: ...


@overload
def connect(
    url: str,
    *,
    timeout: float | None = None,
    max_connections: int | None = None,
    decode_responses: Literal[True],
    db: int | None = None,
    username: str | None = None,
    password: str | None = None,
    tls_ca: FilePath | None = None,
    tls_cert: FilePath | None = None,
    tls_key: FilePath | None = None,
) -> Client[str]: ...


def connect(
    url: str,
    *,
    timeout: float | None = None,
    max_connections: int | None = None,
    decode_responses: bool = False,
    db: int | None = None,
    username: str | None = None,
    password: str | None = None,
    tls_ca: FilePath | None = None,
    tls_cert: FilePath | None = None,
    tls_key: FilePath | None = None,
) -> Client[bytes] | Client[str]:
    """Return a blocking client of the cluster at `url`, such as ``raftkv://h1:7001,h2:7001``.

    It connects on the first call. See `raftkv.client.Client` for the arguments and errors.
    """
    from raftkv.client import Client

    if decode_responses:
        return Client(
            url,
            timeout=timeout,
            max_connections=max_connections,
            db=db,
            username=username,
            password=password,
            tls_ca=tls_ca,
            tls_cert=tls_cert,
            tls_key=tls_key,
            decode_responses=True,
        )
    return Client(
        url,
        timeout=timeout,
        max_connections=max_connections,
        db=db,
        username=username,
        password=password,
        tls_ca=tls_ca,
        tls_cert=tls_cert,
        tls_key=tls_key,
    )


@overload
def connect_async(
    url: str,
    *,
    timeout: float | None = None,
    max_connections: int | None = None,
    decode_responses: Literal[False] = False,
    db: int | None = None,
    username: str | None = None,
    password: str | None = None,
    tls_ca: FilePath | None = None,
    tls_cert: FilePath | None = None,
    tls_key: FilePath | None = None,
) -> AsyncClient[bytes]: ...


@overload
def connect_async(
    url: str,
    *,
    timeout: float | None = None,
    max_connections: int | None = None,
    decode_responses: Literal[True],
    db: int | None = None,
    username: str | None = None,
    password: str | None = None,
    tls_ca: FilePath | None = None,
    tls_cert: FilePath | None = None,
    tls_key: FilePath | None = None,
) -> AsyncClient[str]: ...


def connect_async(
    url: str,
    *,
    timeout: float | None = None,
    max_connections: int | None = None,
    decode_responses: bool = False,
    db: int | None = None,
    username: str | None = None,
    password: str | None = None,
    tls_ca: FilePath | None = None,
    tls_cert: FilePath | None = None,
    tls_key: FilePath | None = None,
) -> AsyncClient[bytes] | AsyncClient[str]:
    """Return an asyncio client of the cluster at `url`. This function is not awaited.

    It connects on the first call. See `raftkv.client.Client` for the arguments and errors.
    """
    from raftkv.client import AsyncClient

    if decode_responses:
        return AsyncClient(
            url,
            timeout=timeout,
            max_connections=max_connections,
            db=db,
            username=username,
            password=password,
            tls_ca=tls_ca,
            tls_cert=tls_cert,
            tls_key=tls_key,
            decode_responses=True,
        )
    return AsyncClient(
        url,
        timeout=timeout,
        max_connections=max_connections,
        db=db,
        username=username,
        password=password,
        tls_ca=tls_ca,
        tls_cert=tls_cert,
        tls_key=tls_key,
    )
