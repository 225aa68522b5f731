"""The event loop fixture of the socket tests."""

from tests.server.conftest import run

__all__ = ["run"]
