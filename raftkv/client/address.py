"""The host and port of a node."""

from __future__ import annotations

from msgspec import Struct


class Address(Struct, frozen=True, order=True):
    """The client address of a node."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"
