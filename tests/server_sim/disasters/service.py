"""The script `disaster service STATE`: servers and embedded nodes with `voters` get new names, and the commands get --join.

| state | the original instances |
|---|---|
| all | are gone, and two to five empty ones start |
| majority | have lost two voters. Any learners survive too, and may lag |
| behind | the same, and the backup is ahead of the survivors |
| listed | have a majority that is cut off, and that the name still lists. The command must refuse |
| uploading | are cut off and unlisted, but write to the backup. The command must refuse |
| split | are gone, and the name leads to only one of three empty ones. The command must refuse |

If the command should succeed, it may be killed and repeated, and the platform may replace an empty instance meanwhile.
"""

from tests.server_sim import log
from tests.server_sim.disasters import history as rules
from tests.server_sim.disasters.site import Site, new_host
from tests.server_sim.hosts import PEER_PORT
from tests.server_sim.world.network import NETWORK

NAME, VOTERS = "service.test", 3
REFUSED = ("listed", "uploading", "split")
STATES = (*("all", "majority") * 3, "behind", *REFUSED)


def run(root, rng, state):
    """Raises `Violation`."""
    state = state if state in STATES else rng.choice(STATES)
    log.note("operator", f"== disaster service {state}")
    service = Service(Site(root, rng, 0, 0, has_backup=True), root)
    service.create_cluster()
    if state in REFUSED:
        service.expect_refusal(state)
    else:
        service.recover(service.lose(state))


class Service:
    def __init__(self, site, root):
        self._site, self._root, self._rng, self._listed = site, root, site.rng, []
        site.join = f"{NAME}:{PEER_PORT}"

    def _add(self, number):
        site = self._site
        hosts = [new_host(len(site.hosts) + 1 + offset, self._root) for offset in range(number)]
        for host in hosts:
            host.settings, host.voters, host.host_name = (
                {"join": site.join, "backup_to": str(site.location)},
                VOTERS,
                None,
            )
            host.tuning["backup_log_ms"] = 500
            host.traits |= {"embedded"} if self._rng.random() < 0.6 else set()
        site.hosts += hosts
        self._list([*self._listed, *hosts])
        site.start(*hosts)
        return hosts

    def _list(self, hosts):
        self._listed, NETWORK.services[NAME] = hosts, [host.address for host in hosts]

    def _remove(self, *hosts):
        self._site.wipe(*hosts)
        self._list([host for host in self._listed if host not in hosts])

    def _is_whole(self):
        leader, names = self._site.leader(), {host.name for host in self._listed}
        voters = leader and set(leader.node.configuration.voters)
        return (
            leader
            and len(voters & names) == min(VOTERS, len(names))
            and all(host.node and host.node.leader == leader.name and host.node.end_index for host in self._listed)
        )

    def _write(self):
        site = self._site
        assert site.wait(lambda: (leader := site.leader()) and site.write(leader))
        keys = set(site.history.acknowledged)
        is_saved = site.wait(lambda: (leader := site.leader()) and site.call(leader, "RAFTKV.WAITBACKUP", "3000"))
        site.require(is_saved, rules.COMPLETES, "the continuous backup does not go on")
        site.history.backed_up = keys

    def create_cluster(self):
        site = self._site
        self._voters = self._add(VOTERS)
        assert site.finish(site.command("bootstrap", "--yes")) == 0
        self._learners = self._add(self._rng.choice((0, 0, 2)))
        assert site.wait(self._is_whole)
        self._write()

    def lose(self, state):
        """Return the survivors."""
        site, rng = self._site, self._rng
        survivors = [] if state == "all" else [rng.choice(self._voters), *self._learners]
        if state == "behind" or rng.random() < 0.5:
            site.kill(*(survivors if state == "behind" else self._learners[:1]))
            self._write()
        self._remove(*(host for host in self._listed if host not in survivors))
        site.start(*survivors)
        self._add(rng.choice((2, 3, 3, 5)) if state == "all" else rng.choice((1, 2, 2)))
        site.pause(rng.choice((0, 0.2, 3)))
        return survivors

    def recover(self, survivors):
        site, rng = self._site, self._rng
        words = rng.choice((("backup", "restore", site.location, "--yes"), ("recover", "--yes")))
        command = site.command(*words)
        if rng.random() < 0.5:
            assert site.wait(lambda: site.has_held or not command.is_alive, poll_s=0.01)
            site.pause(rng.choice((0, 0.05, 0.3, 1)))
            if command.is_alive:
                log.note("operator", "kills the command")
                command.kill()
                self._replace_a_held_newcomer(survivors)
                command = site.command(*words)
        code = site.finish(command)
        site.require(code == 0, rules.COMPLETES, f"the command exits with {code}")
        site.require(site.wait(self._is_whole), rules.COMPLETES, "the service is not whole again")
        site.require_writes_of(survivors)
        for host in survivors:
            site.history.check_directory(host)
        self._write()

    def _replace_a_held_newcomer(self, survivors):
        """Only once all are held, and never the first node, whose epoch would be lost with it."""
        site = self._site
        followers = [host for host in site.held() if host not in survivors and not host.process.server._plans]
        if len(site.held()) == len(self._listed) > 2 and followers and self._rng.random() < 0.7:
            site.pause(0.02)  # it confirms the hold
            self._remove(followers[0])
            self._add(1)

    def expect_refusal(self, state):
        site, originals = self._site, list(self._listed)
        if state == "split":
            self._remove(*originals)
            self._list(self._add(VOTERS)[:1])
        else:
            cut_off = originals if state == "uploading" else self._voters[:2]
            self._list([] if state == "uploading" else originals)
            near = [host for host in (*originals, *self._add(VOTERS)) if host not in cut_off]
            operator = [site.own_machine] if state == "listed" else []  # the clients run there too
            site.separate([host.machine for host in cut_off], [*operator, *(host.machine for host in near)])
        command = site.command("backup", "restore", site.location, "--yes")
        while state == "uploading" and command.is_alive:
            site.write(site.leader())
            site.pause(0.5)
        code = site.finish(command)
        site.require(code == 1 and not site.has_held, rules.SPARES_CLUSTER, f"the command exits with {code}")
