"""Founds a cluster whose empty nodes wait for that; see `raftkv.server.startup.existing_cluster`.

It only releases the ordinary founding, in each node's memory. That still needs all the nodes empty and with the same
list, so concurrent and interrupted runs are harmless.
"""

import asyncio
from collections.abc import Callable
from typing import Final

from raftkv.admin.effects import note_change
from raftkv.admin.peer_ports import PeerPorts
from raftkv.admin.reporter import SILENT, Reporter
from raftkv.codec.handshake import BOOTSTRAP, OBSERVER, Hello
from raftkv.errors import InvalidRequest, Unavailable, Uncertain
from raftkv.server.peer_link import dial_interval_s
from raftkv.server.startup.join import INQUIRY_SECONDS, members_of
from raftkv.storage.identity import cluster_id

_POLL_SECONDS: Final = 0.2
_ELECTION_SECONDS: Final = 10.0
"""How long nodes with data may take to elect a leader, as they do just after their start or another run."""

_Answers = dict[str, Hello | str]
"""By name, each node's `Hello`, or why it has sent none."""


class Bootstrap:
    """One attempt to found the cluster whose initial members have these `ports`."""

    def __init__(self, ports: PeerPorts, reporter: Reporter = SILENT) -> None:
        self._ports = ports
        self._cluster = ports.cluster
        self._reporter = reporter

    async def run(self, timeout_s: float, confirm: Callable[[], None] = lambda: None) -> bool:
        """Return once the cluster has a leader: True if this run has founded it, and False if it had data before.

        Args:
            timeout_s: how long to wait for all nodes to answer, and then for the leader.
            confirm: called just before the first release. It raises to keep them from founding.

        Raises:
            InvalidRequest: a node refuses the credentials, has another name or list, or was dialed by a node with data.
                Nothing was changed.
            Unavailable: a node does not answer, or has data but no leader. Nothing was changed.
            Uncertain: the nodes were released, and have not elected a leader in time.
        """
        answers = await self._survey(timeout_s)
        if holders := _holders(answers):
            if not _has_leader(await self._ask_until(OBSERVER, min(timeout_s, _ELECTION_SECONDS), _has_leader)):
                raise Unavailable(
                    f"{holders[0]} has data, so no cluster was founded, but its cluster has no leader. Start the other "
                    "nodes with their volumes; `raftkv doctor` names the next step"
                )
            return False
        if silent := _silent(answers):
            raise Unavailable(f"no cluster was founded: not all nodes have answered in {timeout_s:g} s ({silent})")
        _check_callers(answers)
        self._check_lists(answers)
        confirm()
        note_change()
        if not _has_leader(answers := await self._ask_until(BOOTSTRAP, timeout_s, _has_leader)):
            cause = _silent(answers) or "their logs say what they wait for"
            raise Uncertain(f"the nodes may found the cluster, but have no leader after {timeout_s:g} s ({cause})")
        return True

    async def _survey(self, timeout_s: float) -> _Answers:
        """If all nodes are empty, ask them again once any standby has had the time to dial them."""

        def is_done(found: _Answers) -> object:
            return _holders(found) or not _silent(found)

        answers = await self._ask_until(OBSERVER, timeout_s, is_done)
        if _holders(answers) or _silent(answers):
            return answers
        is_loopback = all(address.is_loopback for address in self._cluster.values())
        await asyncio.sleep(dial_interval_s(is_loopback=is_loopback))
        return await self._ask_until(OBSERVER, timeout_s, is_done)

    def _check_lists(self, answers: _Answers) -> None:
        members = members_of(self._cluster)
        hellos = [answer for answer in answers.values() if isinstance(answer, Hello)]
        for hello in hellos:
            has_drawn_id = len(members) == 1 and hello.incarnation  # a sole founder's id is random once it is released
            if hello.cluster_id != cluster_id(hellos[0].cluster_name, members) and not has_drawn_id:
                raise InvalidRequest(
                    f"no cluster was founded: {hello.node} has other initial members or another cluster name; give "
                    "all nodes and this command the same setting cluster, and all nodes the same cluster_name"
                )

    async def _ask_until(self, as_name: str, timeout_s: float, is_done: Callable[[_Answers], object]) -> _Answers:
        loop, reported = asyncio.get_running_loop(), ""
        began_s = loop.time()
        while True:
            found = await asyncio.gather(*(self._ask(name, as_name) for name in self._cluster))
            answers, waited_s = dict(zip(self._cluster, found, strict=True)), loop.time() - began_s
            if is_done(answers) or waited_s >= timeout_s:
                return answers
            if waited_s >= INQUIRY_SECONDS and (silent := _silent(answers)) not in ("", reported):
                reported = silent
                self._reporter.notice(f"waiting for {silent}")
            await asyncio.sleep(_POLL_SECONDS)

    async def _ask(self, name: str, as_name: str) -> Hello | str:
        try:
            return await self._ports.hello(name, as_name)
        except InvalidRequest as error:
            if as_name == OBSERVER:
                raise InvalidRequest(f"no cluster was founded: {error}") from error
            return str(error)
        except Unavailable as error:
            return str(error)


def _check_callers(answers: _Answers) -> None:
    callers = {one for answer in answers.values() if isinstance(answer, Hello) for one in answer.holders.items()}
    if callers:
        listed = ", ".join(f"{name} at {address}" for name, address in sorted(callers))
        raise InvalidRequest(
            f"no cluster was founded, because these nodes are members of a cluster whose data is on {listed}. Mount "
            "any missing volumes; if there are none, `raftkv recover` begins from that copy. To give the data up, stop "
            "every node that has it, and restart the empty nodes"
        )


def _holders(answers: _Answers) -> list[str]:
    return [name for name, answer in answers.items() if isinstance(answer, Hello) and answer.side.knows_cluster]


def _has_leader(answers: _Answers) -> bool:
    return any(isinstance(answer, Hello) and answer.has_leader for answer in answers.values())


def _silent(answers: _Answers) -> str:
    return "; ".join(f"{name}: {answer}" for name, answer in answers.items() if isinstance(answer, str))
