"""Runs a flow on the connection that a pool slot has to another group."""

from collections.abc import Callable, Generator
from typing import cast

from raftkv.client.address import Address
from raftkv.client.protocol import ClientProtocol, Close, Effect, Outcome, Slot, Via


def branch_of(slot: Slot, core: ClientProtocol, node: Address | None = None) -> Slot:
    """Return the branch of `slot` for the group of `core`. Load-balanced reads have one for each `node`."""
    key = core.group, node
    return slot.branches.get(key) or slot.branches.setdefault(key, core.slot())


def via[Result](branch: Slot, flow: Generator[Effect, Outcome, Result]) -> Generator[Effect, Outcome, Result]:
    """Run `flow` with its effects on the connection of `branch`."""
    outcome: Outcome = None
    try:
        while True:
            outcome = yield Via(branch, flow.send(outcome))
    except StopIteration as stop:
        return cast("Result", stop.value)
    finally:
        flow.close()


def unless_outdated[Result](
    slot: Slot, flow: Generator[Effect, Outcome, Result], is_outdated: Callable[[], bool]
) -> Generator[Effect, Outcome, Result | None]:
    """Run `flow` on the unconnected `slot`. Return None if `is_outdated` before any node has accepted the connection.

    The flow has then sent no command. A rejected node may have revealed that another group is the right one.
    """
    handshakes = slot.handshakes
    outcome: Outcome = None
    try:
        while True:
            effect = flow.send(outcome)
            outcome = yield effect
            if isinstance(effect, Close) and slot.handshakes == handshakes and is_outdated():
                return None
    except StopIteration as stop:
        return cast("Result", stop.value)
    finally:
        flow.close()
