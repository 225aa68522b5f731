"""The first step of dispatching: whether a connection's next request proceeds, waits or is refused.

The checks run in this order, and the first that objects decides:

1. The loop iteration has budget left (overload/loop_budget.py).
2. An earlier write that changes what the request means has been answered.
3. At the Sentinel address, the command is one of a Sentinel (commands/sentinel.py).
4. The connection's user may make the request (users/).
5. A request with very many arguments has been parsed in a worker thread (long_requests.py).
6. The cluster's machine version knows the command (version_gate.py).
7. No script has been running for too long (scripts/).
8. A subscribed client may make the request (pubsub/).
9. In a sharded cluster, its keys are in one slot, and this node serves that slot (shards/).
10. A script does not overtake the messages of a transaction.
"""

from collections.abc import Callable
from typing import Final

from raftkv.kv.replies import Failure
from raftkv.kv.versions import MACHINE_VERSION
from raftkv.node.router.connection import Connection, PendingRequests
from raftkv.node.router.feature import Feature, Verdict
from raftkv.node.router.frontend.commands.sentinel import refusal_at_sentinel
from raftkv.node.router.frontend.version_gate import WAIT, VersionGate
from raftkv.node.router.interfaces import RunInBackground
from raftkv.node.router.long_requests import LongRequest, run_inline
from raftkv.node.router.ordering import Wait
from raftkv.node.router.overload.control import REFUSED
from raftkv.node.router.overload.loop_budget import LoopBudget
from raftkv.node.router.scripts.feature import Scripts
from raftkv.node.router.shards.feature import Sharding

_PROCEED: Final = Verdict.PROCEED  # a global is faster to look up than an enum member


class RequestChecks:
    """Checks the requests of all connections of a node.

    Args:
        budget: limits the work of one loop iteration.
        gate: holds back commands that the cluster's machine version does not know.
        users, scripts, pubsub, sharding: the features that may object to a request.
        draw: returns a random number, for commands that need one.
    """

    def __init__(
        self,
        budget: LoopBudget,
        gate: VersionGate,
        users: Feature,
        scripts: Scripts,
        pubsub: Feature,
        sharding: Sharding,
        draw: Callable[[], int],
    ) -> None:
        self._budget = budget
        self._gate = gate
        self._users = users
        self._scripts = scripts
        self._pubsub = pubsub
        self.sharding = sharding
        self._draw = draw
        self.background: RunInBackground = run_inline
        """Parses long requests."""

    def check(
        self, connection: Connection, pending: PendingRequests, refusal: Failure | None, version: int, now_ms: int
    ) -> Verdict | Wait:
        """Decide on the request at `pending.position`. Return `PROCEED`, `REFUSED`, or the reason to wait.

        A request that is too new for machine version `version` proceeds with its error in `pending.too_new`, because
        what the error does depends on the command: it may abort a transaction or use up a session's sequence number.
        """
        checked = pending.position < pending.permitted  # the check was charged for, so it must lead to progress
        if self._budget.left <= 0 and not checked:
            self._budget.postponed.setdefault(connection, pending.progressed)
            return Wait.LOOP_BUDGET
        if connection.order.awaits_outcome:
            if not connection.order.idle:
                return Wait.OUTCOME
            connection.order.outcome_known()
        if connection.at_sentinel:
            asked = pending.requests[pending.position]
            failure = refusal if asked is REFUSED else refusal_at_sentinel(asked[0])
            if failure is not None:
                connection.reply(failure)
                return Verdict.REFUSED
        if connection.guarded and not checked:
            verdict = self._users.admit(connection, pending, refusal, now_ms)
            if verdict is not _PROCEED:
                return Wait.PERMISSION if verdict is Verdict.WAIT else verdict
        request = pending.requests[pending.position]
        if type(request) is LongRequest and not request.is_parsed(connection, self._draw, self.background):
            return Wait.PARSER
        pending.too_new = None
        if version < MACHINE_VERSION and refusal is None:
            failure = self._gate.check(connection, request, now_ms)
            if failure is WAIT:
                return Wait.VERSION
            pending.too_new = failure
        scripts = self._scripts
        verdict = scripts.admit(connection, pending, refusal, now_ms) if scripts.dry_runs.running else _PROCEED
        if verdict is _PROCEED and connection.subscribed:
            verdict = self._pubsub.admit(connection, pending, refusal, now_ms)
        if verdict is _PROCEED and self.sharding.active:
            verdict = self.sharding.admit(connection, pending, refusal, now_ms)
        if verdict is not _PROCEED:
            return Wait.FEATURE if verdict is Verdict.WAIT else verdict
        if connection.order.publishes_later and request[0][:5].lower().startswith((b"eval", b"fcall")):
            return Wait.MESSAGES
        return _PROCEED
