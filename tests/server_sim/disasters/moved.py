"""The script `disaster moved STATE`: empty nodes with the members' names start at new addresses, and are recovered.

| state | the original nodes |
|---|---|
| working | all run, so the command must refuse |
| survivor | one runs, with a write that the backup lacks. The command must refuse until it lists that node |
| cut-off | all run, out of reach. They must stop once they can be reached, and stay stopped |
"""

from tests.server_sim import log
from tests.server_sim.disasters import history as rules
from tests.server_sim.disasters.site import Site, new_host
from tests.server_sim.world.network import NETWORK

STATES = ("working", "survivor", "cut-off")


def run(root, rng, state):
    """Raises `Violation`."""
    state = state if state in STATES else rng.choice(STATES)
    log.note("operator", f"== disaster moved {state}")
    site = Site(root, rng, 3 if state == "survivor" else rng.choice((1, 3)), 0, has_backup=True)
    originals = site.voters
    site.start(*originals)
    assert site.finish(site.command("bootstrap")) == 0
    assert site.wait(lambda: (leader := site.leader()) and site.write(leader))
    assert site.wait(lambda: site.call(site.leader(), "RAFTKV.WAITBACKUP", "3000"))
    site.history.backed_up = set(site.history.acknowledged)
    spares = _add_spares(site, root)
    words = rng.choice((("backup", "restore", site.location, "--yes"), ("recover", "--yes")))
    if state == "cut-off":
        _replace_unreachable(site, originals, spares, words)
        return
    survivor = rng.choice(originals)
    if state == "survivor":
        assert site.wait(lambda: site.write(survivor))
        site.wipe(*(host for host in originals if host is not survivor))
    site.start(*spares)
    code = site.finish(site.command(*words))
    site.pause(2)
    site.require(code == 1, rules.ASKS_MEMBERS, f"the command exits with {code}, and has not asked the original nodes")
    site.require(not site.held(), rules.COMPLETES, "the command has given up, and nodes are still held")
    if state == "survivor":
        site.listed = [survivor if host.name == survivor.name else host for host in spares]
        site.kill(*(host for host in spares if host not in site.listed))
        site.require(site.finish(site.command(*words)) == 0, rules.COMPLETES, "the command fails with the survivor")
    site.require_writes_of([survivor])


def _add_spares(site, root):
    spares = [new_host(10 + number, root, name=host.name) for number, host in enumerate(site.voters)]
    for spare, original in zip(spares, site.voters, strict=True):
        spare.settings = original.settings | {"cluster": {one.name: one.peer for one in spares}}
        spare.tuning = original.tuning
    site.hosts, site.listed = [*site.hosts, *spares], spares
    return spares


def _replace_unreachable(site, originals, spares, words):
    site.separate([host.machine for host in originals], [site.own_machine, *(host.machine for host in spares)])
    for host in originals:  # it stops uploading, or the location would have a real fork
        site.restart_without_backup(host)
    site.start(*spares)
    site.require(site.finish(site.command(*words)) == 0, rules.COMPLETES, "the command fails")
    NETWORK.heal({})
    site.require_stop(originals, spares)
    site.require_writes_of([])
