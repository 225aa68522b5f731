"""A state machine with an open client session."""

from raftkv.kv.replies import OK
from raftkv.kv.sessions import Limits
from tests.kv.driver import Driver

ID = "00112233445566778899aabbccddeeff"


def opened(limits: Limits | None = None) -> Driver:
    """A machine with the session ID."""
    driver = Driver(limits=limits)
    assert driver.write(f"raftkv.session {ID}") == [OK]
    return driver


def once(sequence: int, command: str, floor: int = 0, session: str = ID) -> str:
    """The request for command number `sequence`."""
    return f"RAFTKV.ONCE {session} {sequence} {floor} {command}"
