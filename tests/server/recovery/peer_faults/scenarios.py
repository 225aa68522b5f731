"""The disasters. Each function sets up the nodes, and runs the operator's first commands. `Operator.finish` does the rest."""

import asyncio

from raftkv.admin.peer_ports import PeerPorts
from raftkv.admin.recovery.operation import Operation, Wish
from raftkv.codec.recovery import BackupChoice
from raftkv.errors import RaftkvError, Uncertain
from raftkv.server.config.settings import Address
from tests.server.recovery.peer_faults import restored
from tests.server.recovery.peer_faults.loop import Process
from tests.server.recovery.peer_faults.nodes import PEER_PORT, SECRET, SERVICE, Disk
from tests.server.recovery.peer_faults.rules import TRUE_EXIT
from tests.server_sim.disasters.history import COMPLETES, SPARES_CLUSTER, STOPS_MAJORITY

TIMEOUT_S = 1
"""The command's --timeout."""
DEADLINE_S, COMMAND_S, REPEATS = 15, 60, 3


class Operator:
    role = "command"

    def __init__(self, cluster):
        self._cluster, self._rules, self._loop = cluster, cluster.rules, asyncio.get_running_loop()
        self.listed, self.lost = [], ()
        self.on_confirm = lambda: None

    async def start(self, *nodes):
        for node in nodes:
            node.start()
        await asyncio.sleep(0.2)

    async def _command(self, work):
        """Return what `work` returns for a new `Operation`, or the error that it raises."""
        self._rules.answering, self._rules.lost = set(), self.lost
        join = [Address(SERVICE, PEER_PORT)] if self._cluster.service else []
        ports = PeerPorts(
            {} if join else {node.name: Address(node.host, PEER_PORT) for node in self.listed}, SECRET, None
        )
        self._cluster.processes.append(process := Process(self))
        wish = Wish(BackupChoice(), lost=self.lost, timeout_s=TIMEOUT_S, join=join)

        async def caught():
            try:
                return await work(Operation(ports, wish))
            except RaftkvError as error:
                return error

        done, _ = await asyncio.wait([task := process.spawn(caught())], timeout=COMMAND_S)
        self._rules.require(done, COMPLETES, "the command does not end")
        result = task.result() if done else Uncertain("it was killed")
        process.kill()
        self._cluster.note(f"the command ends with {result!r}")
        return result

    def _confirm(self, findings):
        if findings is not None:
            self._rules.silent = {one.name for one in findings.found if one.state == "silent"}
        self.on_confirm()
        return True

    async def recover(self):
        rules, before = self._rules, len(self._rules.recorded)
        result = await self._command(lambda operation: operation.run(self._confirm))
        if not isinstance(result, RaftkvError):
            rules.require(rules.completed, COMPLETES, "the command succeeds before the recovery is complete")
        elif result.definite:
            rules.denied.update(rules.recorded[before:])
            alive = {node.data.identity.cluster_id for node in self._cluster if node.data}
            rules.require(not rules.denied & alive, TRUE_EXIT, f"an epoch has begun, but the command says: {result}")
        return result

    async def cancel(self):
        released = await self._command(lambda operation: operation.cancel())
        for node in self._cluster if isinstance(released, list) else ():
            self._rules.require(not (node.name in released and node.is_held), TRUE_EXIT, f"{node.name} is still held")

    async def wait(self, probe, seconds=DEADLINE_S):
        """Wait until the faults have ended, and then for `probe`."""
        end_s = None
        while self._loop.time() < self._cluster.network.calm_s or not (found := probe()):
            if self._loop.time() >= self._cluster.network.calm_s:
                end_s = end_s or self._loop.time() + seconds
                if self._loop.time() >= end_s:
                    return False
            await asyncio.sleep(0.1)
        return found

    def _is_whole(self):
        nodes = [node for node in self.listed if not node.is_superseded]
        leaders = {node.leader for node in nodes}
        if len(leaders) != 1 or None in leaders:
            return False
        known = leaders.pop().data.configuration
        return all(node.name in (*known.voters, *known.standbys) for node in nodes) and self._is_at_rest()

    def _is_at_rest(self):
        return all((record := node.record) is None or record.is_done for node in self._cluster if node.process)

    async def finish(self):
        """The nodes complete or abandon the recovery by themselves, unless a node was lost. Then the command does."""
        cluster, rules = self._cluster, self._rules

        def needs_command():
            return any(node.was_wiped or node.is_superseded for node in cluster)

        is_at_rest = await self.wait(lambda: needs_command() or self._is_at_rest())
        rules.require(is_at_rest, COMPLETES, "the nodes neither complete it nor give up")
        for _ in range(REPEATS):
            if await self.wait(self._is_whole, 0):
                break
            if "cannot be held" in str(await self.recover()):
                await self.cancel()
            await self.wait(self._is_whole, 2)
        rules.require(
            await self.wait(self._is_whole), COMPLETES, "repeating the command does not bring the cluster back"
        )
        cluster.network.sides, cluster.former_can_elect = {}, True

        def has_one_cluster():
            return (
                len({node.data.identity.cluster_id for node in cluster if node.is_running and node.data.last.index})
                == 1
            )

        is_excused = any(node.was_wiped for node in cluster)  # the only node that knew the former members may be gone
        rules.require(
            await self.wait(has_one_cluster) or is_excused, STOPS_MAJORITY, "a node of another epoch still runs"
        )


def _add(cluster, number, **options):
    return [cluster.add(f"n{one}", **options) for one in range(1, number + 1)]


async def majority(cluster, operator):
    """Two of three voters have lost their disks."""
    n1, n2, n3 = operator.listed = _add(cluster, 3)
    cluster.create([n1, n2, n3], writes={n2: 9}, backed_up=5)
    await operator.start(*cluster)
    await operator.recover()


async def standby(cluster, operator):
    """One of two voters has lost its disk, and a standby that the command does not list has the newest data."""
    n1, n2, n3 = _add(cluster, 3)
    cluster.create([n1, n2], [n3], writes={n1: 7, n3: 9}, backed_up=5)
    operator.listed, n1.trait, n3.trait = [n1, n2], "guide", "standby"
    await operator.start(*cluster)
    await operator.recover()
    operator.listed = [n1, n2, n3]


async def restore(cluster, operator):
    """Only the backup is left."""
    operator.listed = _add(cluster, 2)
    cluster.create(operator.listed, writes={}, backed_up=5)
    await operator.start(*cluster)
    await operator.recover()


async def local_backup(cluster, operator):
    """The backup is ahead of the survivor, and is mounted only on the other machine."""
    n1, n2 = operator.listed = _add(cluster, 2)
    cluster.create([n1, n2], writes={n1: 5}, backed_up=9)
    cluster.backup_readers, n2.trait = [n2], "reader"
    await operator.start(*cluster)
    await operator.recover()


async def unlisted(cluster, operator):
    """The only voter is empty. Only the backup names the standby, which has newer data."""
    n1, n2 = _add(cluster, 2)
    cluster.create([n1], [n2], writes={n2: 9}, backed_up=5)
    operator.listed, n2.trait = [n1], "unlisted"
    await operator.start(*cluster)
    await operator.recover()
    operator.listed = [n1, n2]


async def unmounted(cluster, operator):
    """The only voter is empty. The standby seems empty too, but would have newer data after a restart."""
    n1, n2 = operator.listed = _add(cluster, 2)
    cluster.create([n1], [n2], writes={n2: 9}, backed_up=5)
    volume, n2.disk, n2.trait = n2.disk, Disk(), "unmounted"
    await operator.start(*cluster)
    n2.volume = volume
    await operator.recover()


async def moved(cluster, operator):
    """Empty nodes have the members' names at new addresses. A survivor with newer data runs at its old one."""
    survivor, lost = _add(cluster, 2)
    cluster.create([survivor, lost], writes={survivor: 9}, backed_up=5)
    n1, n2 = operator.listed = _add(cluster, 2)
    survivor.trait = "namesake"
    await operator.start(survivor, n1, n2)
    for _ in range(REPEATS):
        result = await operator.recover()
        await operator.wait(lambda: not (n1.is_held or n2.is_held))
        if cluster.rules.begun:
            return
        if "has not asked n1" in str(result):
            operator.listed = [survivor, n2]
            n1.kill()
            return


async def cut_off(cluster, operator):
    """A majority is cut off and serves, and is declared lost. It returns afterwards."""
    n1, n2, n3 = _add(cluster, 3)
    cluster.create([n1, n2, n3], writes={n1: 7, n2: 9, n3: 9}, backed_up=5)
    cluster.network.sides = {n2: "far", n3: "far"}
    operator.listed, operator.lost = [n1, n2, n3], ("n2", "n3")
    await operator.start(*cluster)
    await operator.recover()
    operator.listed, n2.trait, n3.trait = [n1], "rival", "rival"


async def leaderless(cluster, operator):
    """All voters have their data, and fail to elect a leader."""
    n1, n2, n3 = operator.listed = _add(cluster, 3)
    cluster.create([n1, n2, n3], writes={n1: 7, n2: 9, n3: 9}, backed_up=5)
    cluster.former_can_elect, n2.trait = False, "elector"
    await operator.start(*cluster)
    await operator.recover()
    is_majority = sum(not (node.was_wiped or node.name in cluster.rules.silent) for node in cluster) > 1
    cluster.rules.require(not (cluster.rules.recorded and is_majority), SPARES_CLUSTER, "a majority has its data")
    cluster.former_can_elect = True


async def cancelled(cluster, operator):
    """A node stops before it is held, and the operator cancels the recovery."""
    n1, n2, n3 = operator.listed = _add(cluster, 3)
    cluster.create([n1, n2], [n3], writes={n2: 9, n3: 7}, backed_up=5)
    operator.on_confirm = n3.kill
    await operator.start(*cluster)
    await operator.recover()
    operator.role = "cancel"
    await operator.cancel()
    del operator.role
    operator.on_confirm = lambda: None
    await operator.start(n3)


async def service(cluster, operator):
    """Embedded nodes with `voters`: a platform has replaced two of three, and a learner has survived with more data."""
    n1, n2, n3, n4, n5 = _add(cluster, 5, is_service=True)
    cluster.create([n1, n2, n3], [n4], writes={n1: 7, n4: 9}, backed_up=5)
    cluster.service = operator.listed = [n1, n4, n5]
    n4.trait = "instance"
    del cluster.nodes[n2.host], cluster.nodes[n3.host]
    await operator.start(*cluster)
    await operator.recover()


async def _hold_and_stop(cluster, operator):
    """Recover three nodes, of which the last stops once it is held, and return them."""
    n1, n2, n3 = operator.listed = _add(cluster, 3)
    cluster.create([n1, n2], [n3], writes={n1: 9, n3: 7}, backed_up=5)
    await operator.start(*cluster)
    command = asyncio.ensure_future(operator.recover())
    while not (command.done() or (n3.port and n3.port.held)):
        await asyncio.wait([command], timeout=0.05)
    n3.kill()
    await command
    return n1, n2, n3


async def straggler(cluster, operator):
    """A held node returns while the first one is down, and must learn from the third that the epoch has begun."""
    n1, n2, n3 = await _hold_and_stop(cluster, operator)
    n1.kill()
    n2.trait = "relay"
    await operator.start(n3)
    await operator.start(n1)


async def declared_lost(cluster, operator):
    """A held node never returns, and the repeated command says so."""
    n1, n2, n3 = await _hold_and_stop(cluster, operator)
    n3.is_superseded, operator.listed, operator.lost = True, [n1, n2], ("n3",)
    await operator.recover()


async def first_lost(cluster, operator):
    """The first node loses its disk once the second has entered the epoch, still empty. The third has not heard of it."""
    n1, n2, n3 = operator.listed = _add(cluster, 3)
    cluster.create([n1, n2, n3], writes={n1: 9}, backed_up=5)
    await operator.start(*cluster)
    command = asyncio.ensure_future(operator.recover())
    while not (command.done() or (n2.is_running and n2.data.identity.epoch)):
        if n3.port and n3.port.held:
            n3.kill()
        await asyncio.wait([command], timeout=0.01)
    n1.wipe()
    await operator.start(n1, n3)
    await command


async def late(cluster, operator):
    """An empty node starts once the epoch has begun without it, and the command tells it to join."""
    n1, n2, n3 = operator.listed = _add(cluster, 3)
    cluster.create([n1, n2, n3], writes={n1: 9}, backed_up=5)
    operator.on_confirm = n3.start
    await operator.start(n1, n2)
    await operator.recover()
    n3.start()


SCENARIOS = {
    one.__name__: one
    for one in (
        *(restore, majority, standby, local_backup, unlisted, unmounted, moved, cut_off),
        *(leaderless, cancelled, service, straggler, declared_lost, late),
        *(restored.restored_beside_majority, restored.restored_beside_leader, restored.restored_as_replacement),
        first_lost,
    )
}
