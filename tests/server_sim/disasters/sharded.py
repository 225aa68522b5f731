"""The script `disaster sharded`: one group loses its majority, and then both groups lose all disks."""

from tests.server_sim.disasters import history as rules
from tests.server_sim.disasters.site import Command, Site

HOME_KEY, CHILD_KEY = "{b}key", "{a}key"


def run(root, rng):
    """Raises `Violation`."""
    site = Site(root, rng, 3, 3, has_backup=True)
    site.history.elected = lambda host: None  # each group has its own epochs
    home, child = site.voters, site.standbys
    site.start(*site.hosts)
    assert site.finish(site.command("bootstrap")) == 0
    site.pause(3)
    _shard(site, "enable")
    _shard(site, "split", *(host.name for host in child))
    site.pause(3)
    group = child[0].process.server.assembly.replica.machine.shards.group
    _write(site, "first")

    site.wipe(*child[1:])
    site.start(*child)
    _require(site, site.finish(site.command("recover", "--yes")) == 1, "a recovery needs no --group")
    _require(
        site, site.finish(site.command("recover", "--yes", "--group", "home")) == 1, "a working group is recovered"
    )
    _recover(site, child, "recover", "--group", group)
    _resume(site, "first")

    _write(site, "second")
    site.wipe(*site.hosts)
    site.start(*site.hosts)
    _require(site, site.finish(site.command("recover", "--yes")) == 1, "a restore needs no --group")
    _recover(site, home, "backup", "restore", site.location, "--group", "home")
    _recover(site, child, "backup", "restore", site.location, "--group", group)
    _resume(site, "second")
    _write(site, "third")


def _require(site, is_kept, text):
    site.require(is_kept, rules.COMPLETES, text)


def _shard(site, *words):
    servers = ",".join(str(host.client) for host in site.hosts[: None if words == ("resume",) else 3])
    command = Command("command", site.own_machine, ["shard", *words, "--yes", "--server", servers])
    _require(site, site.finish(command) == 0, f"shard {words[0]} fails")


def _write(site, value):
    for hosts, key in ((site.voters, HOME_KEY), (site.standbys, CHILD_KEY)):
        assert site.wait(lambda hosts=hosts, key=key: _call(site, hosts, "SET", key, value))
        is_backed_up = site.wait(lambda hosts=hosts: site.call(hosts[0], "RAFTKV.WAITBACKUP", "3000"), 20)
        _require(site, is_backed_up, "the backup is not confirmed")


def _recover(site, hosts, *words):
    _require(site, site.finish(site.command(*words, "--yes")) == 0, "the command fails")
    voters = hosts[0].node.configuration.voters
    _require(site, voters == tuple(host.name for host in hosts), f"the group has the voters {voters}")


def _resume(site, value):
    _shard(site, "resume")
    for hosts, key in ((site.voters, HOME_KEY), (site.standbys, CHILD_KEY)):
        if site.wait(lambda hosts=hosts, key=key: _call(site, hosts, "GET", key), 20) != value.encode():
            site.history.violate(rules.KEEPS_WRITES, f"{key} is not {value}")
    site.pause(0)


def _call(site, hosts, *words):
    """Return the reply of the group's leader, to which the followers redirect."""
    return next(filter(None, (site.call(host, *words) for host in hosts)), None)
