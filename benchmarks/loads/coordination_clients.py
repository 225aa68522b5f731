"""Minimal clients for locks, watches and leases, with the same methods for raftkv and etcd.

Each is one connection that speaks its system's native protocol, without retries or failover.
"""

import asyncio
from abc import ABC, abstractmethod
from typing import Any

from raftkv_bench.connection import StreamReplies
from raftkv_bench.loads.grpc import Channel, fields_of, message
from raftkv_bench.resp import encode

_STREAM = b"RAFTKV.REGISTRY.STREAM"


class Client(ABC):
    """One connection, for one request at a time."""

    @abstractmethod
    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None: ...

    @abstractmethod
    async def put(self, key: bytes, value: bytes) -> None:
        """Write a key."""

    @abstractmethod
    async def grant(self, ttl_s: int) -> int:
        """Create a lease and return its id."""

    @abstractmethod
    async def renew(self, lease: int) -> bool:
        """Renew a lease, and return whether it was still alive."""

    @abstractmethod
    async def lock(self, name: bytes, lease: int) -> bytes:
        """Wait for a lock, and return the token that releases it."""

    @abstractmethod
    async def unlock(self, name: bytes, token: bytes) -> None:
        """Release a lock."""

    @abstractmethod
    async def watch(self, key: bytes) -> None:
        """Start to watch a key. Afterwards only `changes` may be called."""

    @abstractmethod
    async def changes(self) -> list[bytes]:
        """Wait for the next values of the watched key."""


class RaftkvClient(Client):
    """raftkv's commands over RESP."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._writer = writer
        self._replies = StreamReplies(reader)
        self._watched = b""

    async def ask(self, *words: bytes | int) -> Any:
        """Send a command and return its reply.

        Raises:
            BenchmarkFailed: The reply is an error, or the connection closed.
        """
        self._send(*words)
        return await self._replies.last_of(1, words[0])

    def _send(self, *words: bytes | int) -> None:
        self._writer.write(encode(*(word if isinstance(word, bytes) else b"%d" % word for word in words)))

    async def put(self, key: bytes, value: bytes) -> None:
        await self.ask(b"RAFTKV.REGISTRY.PUT", key, value)

    async def grant(self, ttl_s: int) -> int:
        return int(await self.ask(b"RAFTKV.LEASE.GRANT", ttl_s * 1000))

    async def renew(self, lease: int) -> bool:
        return bool((await self.ask(b"RAFTKV.LEASE.RENEW", lease))[0])

    async def lock(self, name: bytes, lease: int) -> bytes:
        token, granted = await self.ask(b"RAFTKV.LOCK.ACQUIRE", name, lease)
        if not granted:
            await self.ask(b"RAFTKV.LOCK.WAIT", name, token, 0)
        return b"%d" % token

    async def unlock(self, name: bytes, token: bytes) -> None:
        await self.ask(b"RAFTKV.LOCK.RELEASE", name, token)

    async def watch(self, key: bytes) -> None:
        self._watched = key
        self._send(_STREAM, (await self.ask(b"RAFTKV.REGISTRY.RANGE", key))[0], 0, key)

    async def changes(self) -> list[bytes]:
        *pushed, cursor, events = await self._replies.last_of(1, _STREAM)
        if not pushed:
            self._send(_STREAM, cursor, 0, self._watched)
        return [event[1] for event in events]


class EtcdClient(Client):
    """etcd's services over gRPC. The field numbers are those of etcd's rpc.proto, kv.proto and v3lock.proto."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._channel = Channel(reader, writer)

    async def put(self, key: bytes, value: bytes) -> None:
        await self._channel.call(b"/etcdserverpb.KV/Put", message(key, value))

    async def grant(self, ttl_s: int) -> int:
        return int(fields_of(await self._channel.call(b"/etcdserverpb.Lease/LeaseGrant", message(ttl_s)))[2][0])

    async def renew(self, lease: int) -> bool:
        response = await self._channel.call(b"/etcdserverpb.Lease/LeaseKeepAlive", message(lease), streaming=True)
        return any(fields_of(response)[3])

    async def lock(self, name: bytes, lease: int) -> bytes:
        return bytes(fields_of(await self._channel.call(b"/v3lockpb.Lock/Lock", message(name, lease)))[2][0])

    async def unlock(self, name: bytes, token: bytes) -> None:
        await self._channel.call(b"/v3lockpb.Lock/Unlock", message(token))

    async def watch(self, key: bytes) -> None:
        await self._channel.call(b"/etcdserverpb.Watch/Watch", message(message(key)), streaming=True)

    async def changes(self) -> list[bytes]:
        events = fields_of(await self._channel.receive())[11]
        return [fields_of(fields_of(event)[2][0])[5][0] for event in events]
