"""The internals of today's raftkv that replay the recordings. When they move, change this file."""

import random
from unittest import mock

from raftkv.codec import frames, handshake, meeting, peer_messages
from raftkv.kv.replies import encode_replies
from raftkv.kv.state_machine import KvMachine
from raftkv.kv.versions.rules import Rules
from raftkv.node.membership import join
from raftkv.node.replica.state_drop import DROPPED
from raftkv.sim.env.disk import SimDisk
from raftkv.sim.env.store import ModelStore

DROPPED_STATE_MARKER = DROPPED
REFUSAL_PHRASES = (
    meeting.OTHER_CLUSTER,
    meeting.OTHER_CREATION,
    meeting.NEEDS_JOIN,
    meeting.WRONG_NODE,
    handshake.WRONG_SECRET,
    join._NAME_TAKEN,
)
"""What a node writes into a refusal, and looks for in a peer's."""


class StateMachine:
    """Today's state machine on an empty store in memory."""

    def __init__(self):
        self._store = ModelStore(SimDisk(random.Random(0)), "store")
        self.load = None
        """What the last batch was charged, in steps; None if it is of version 1."""
        self.restart()

    def restart(self):
        """Drop everything that is not in the store."""
        self._machine = KvMachine(self._store)
        self._machine.local.keeps_reply = lambda *reply: True

    def apply_batch(self, index, term, payload):
        """For each session batch: its session, its first sequence number, why it was rejected, and the encoded replies."""
        budgets, budget = [], Rules.budget
        with mock.patch.object(Rules, "budget", side_effect=lambda: budgets.append(budget()) or budgets[-1]):
            groups = self._machine.apply(index, term, payload).session_batches
        self.load = budgets[-1].load if budgets else None
        return [
            (group.session, group.first, group.problem, [encode_replies([reply]) for reply in group.replies])
            for group in groups
        ]

    def apply_other(self, index, term, configuration):
        """Apply a configuration, or a no-op if it is None."""
        self._machine.apply_empty(index, term, configuration)

    @property
    def digest(self):
        """The running hash of everything applied."""
        return self._machine.digest


def decode_frame(frame):
    """The peer message in a frame, and the stream that today's code would send it in."""
    [payload] = frames.FrameDecoder().feed(frame)
    if payload.kind == handshake.KIND_HANDSHAKE:
        return handshake._decoder.decode(payload.data), frames.Stream.CONTROL
    assert payload.kind == handshake.KIND_MESSAGE
    message = peer_messages.decode_message(payload.data)
    return message, peer_messages.stream_of(message)


def encode_message(message):
    """The payload of a peer message."""
    return peer_messages.encode_message(message)
