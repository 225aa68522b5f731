"""Decides when a reply that waits for the continuous backup may be sent.

Such a reply has a *ticket*. Tickets are numbered, and pass through these states in order:

=========  ==========  ===========================================================================
state      set by      meaning
=========  ==========  ===========================================================================
REQUESTED  event loop  it stands for all entries that the node has applied so far
UPLOADED   uploader    an upload that began after the request has succeeded
PROVEN     uploader    a restore reaches that upload, and a later listing has shown no higher claim
CONFIRMED  event loop  the reply may be sent
=========  ==========  ===========================================================================

`raftkv.backup.continuous.claims` explains why the listing must follow the upload. Only a node with `take_over` has a claim.
"""

import enum
import time

from raftkv.backup.upload.requests import Caller, CheckClaim
from raftkv.errors import Fenced


class State(enum.Enum):
    """How far a ticket has come."""

    REQUESTED = enum.auto()
    UPLOADED = enum.auto()
    PROVEN = enum.auto()
    CONFIRMED = enum.auto()


class Confirmations:
    """The tickets of one node. Each state is set by one thread, and any thread may read it.

    Args:
        claim_check_s: how often an idle node checks its claim; None if it has none.

    Attributes:
        newest: the highest ticket that has reached each state.
        proven_index: the last entry that a proven ticket covers.
    """

    def __init__(self, claim_check_s: float | None) -> None:
        self._claim_check_s = claim_check_s
        self._next_claim_check_s = 0.0
        self.newest = dict.fromkeys(State, 0)
        self.proven_index = 0

    def any_before(self, state: State) -> bool:
        """Return whether some ticket has yet to reach `state`."""
        return self.newest[state] < self.newest[State.REQUESTED]

    # On the event loop.

    def request(self) -> int:
        """Return a new ticket."""
        self.newest[State.REQUESTED] += 1
        return self.newest[State.REQUESTED]

    def confirm(self, ticket: int) -> None:
        """Note that the event loop has learned of the proof of `ticket`."""
        self.newest[State.CONFIRMED] = ticket

    # In the uploader's thread.

    def uploaded(self, ticket: int) -> None:
        """Note that the entries of `ticket` are in the store, though a full backup may not lead to them yet."""
        self.newest[State.UPLOADED] = ticket

    def prove(self, destination: Caller, ticket: int, index: int) -> None:
        """Note that a restore reaches the entry `index`, which covers `ticket`. Raises like `check_claim`."""
        self.check_claim(destination)
        self.newest[State.PROVEN], self.proven_index = ticket, index
        self.uploaded(ticket)

    def is_claim_check_due(self) -> bool:
        """Return whether an idle node should look for a higher claim."""
        return self._claim_check_s is not None and time.monotonic() >= self._next_claim_check_s

    def check_claim(self, destination: Caller) -> None:
        """Raise `Fenced` if there is a higher claim, and `BackupError` if the node's own is not listed. It blocks."""
        if self._claim_check_s is not None:
            if reason := destination.call(CheckClaim()):
                raise Fenced(reason)
            self._next_claim_check_s = time.monotonic() + self._claim_check_s
