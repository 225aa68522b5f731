"""deploy/systemd/raftkv.service on three machines, which systemd-nspawn boots.

It goes through a bootstrap, a restart, backups to S3, a kill, a failed reload, the watchdog, a lost disk, a recovery, restores,
a boot without a quorum, a removed node and an added one.
"""

import os
import re
from pathlib import Path

from tests.deploy.live.counter import Counter, connect, fill
from tests.deploy.live.sandbox import until
from tests.deploy.manual import restore_command, step

HIERARCHIES = {"": ("/sys/fs/cgroup/unified", "/sys/fs/cgroup"), "name=systemd": ("/sys/fs/cgroup/systemd",)}


def new_cgroups(sandbox, name):
    """Create the control groups in which a machine's systemd may make its own, below those of this process."""
    paths = []
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, controllers, own = line.split(":", 2)
        if root := next(filter(os.path.isdir, HIERARCHIES.get(controllers, ())), None):
            paths.append(f"{root}{own}/{sandbox.directory.name}-{name}")
            os.mkdir(paths[-1])
            sandbox.stack.callback(sandbox.run, f"find {paths[-1]} -depth -type d -delete")
    return paths


class Machine:
    """The machine of the node nNUMBER. It sees the sandbox's directory at /mnt."""

    def __init__(self, sandbox, number):
        self._sandbox, self.name, self._process = sandbox, f"n{number}", None
        self._root = sandbox.output("podman mount $(podman create raftkv-machine true)")
        self._cgroups = new_cgroups(sandbox, self.name)
        sandbox.connect(self.name, f"10.0.0.{number}")
        sandbox.run(f"ip -n {self.name} route add default dev eth0")
        self.boot()

    def boot(self):
        self._process = self._sandbox.serve(
            self.name,
            "".join(f"echo $$ > {path}/cgroup.procs; " for path in self._cgroups)
            + f"SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1 exec systemd-nspawn -q -b -D {self._root} -M {self.name} "
            f"--register=no --keep-unit --network-namespace-path=/run/netns/{self.name} --resolv-conf=off "
            "--link-journal=no --console=read-only --bind-ro=$PWD:/mnt",
        )
        self._sandbox.stack.callback(self.power_off)
        until(f"{self.name} to boot", lambda: self.output("systemctl is-active multi-user.target") == "active")

    def power_off(self):
        self._process.terminate()
        self._process.wait(120)

    def _inside(self, script):
        enter = f"nsenter -t $(pgrep -P {self._process.pid} -x systemd) -m -u -i -n -p -C -r -w"
        return f"{enter} env -i PATH=/usr/sbin:/usr/bin bash -e << 'SCRIPT'\ncd /mnt\n{script}\nSCRIPT"

    def run(self, script):
        self._sandbox.run(self._inside(script))

    def output(self, script):
        return self._sandbox.output(self._inside(script))

    def state(self):
        """Return the unit's state, and how often systemd has restarted it since it was last started."""
        return tuple(self.output(f"systemctl show raftkv -P {name}") for name in ("ActiveState", "NRestarts"))


def set_up(machine):
    machine.run(f"cp -r prod/{machine.name} /etc/raftkv")  # the machines have no sshd for the guide's scp
    machine.run(step("systemd", "Install the service", "useradd"))


def install(sandbox, bucket):
    sandbox.run("ip address add 10.0.0.254/24 dev hub")
    sandbox.run("raftkv init prod --node n1=10.0.0.1 --node n2=10.0.0.2 --node n3=10.0.0.3 --data-dir /var/lib/raftkv")
    settings = "RAFTKV_BACKUP_TO=s3://backups/raftkv\nRAFTKV_BACKUP_LOG_MS=1s\n"
    (sandbox.directory / "backup.env").write_text(bucket.variables + settings)
    machines = [Machine(sandbox, number) for number in (1, 2, 3)]
    for machine in machines:
        set_up(machine)
        machine.run(step("deploy", "Deploy", "systemctl start"))
    sandbox.run(step("deploy", "Deploy", "raftkv bootstrap"))
    return machines


def check_reload_and_watchdog(machine):
    machine.run("systemctl reload raftkv; cp /etc/raftkv/node.key /root; echo broken > /etc/raftkv/node.key")
    assert machine.output("systemctl reload raftkv || echo failed") == "failed"
    machine.run("systemctl kill --signal HUP --kill-whom main raftkv")
    until("the error", lambda: "tls_reload_failed" in machine.output("journalctl -u raftkv -p warning"))
    assert "node_listening" not in machine.output("journalctl -u raftkv -p warning")
    machine.run("cat /root/node.key > /etc/raftkv/node.key; systemctl reload raftkv")
    assert machine.state() == ("active", "0")
    machine.run("systemctl kill --signal STOP --kill-whom main raftkv")
    until("the watchdog", lambda: machine.state() == ("active", "1"))


def recover(sandbox, lost, command):
    """Lose the disks of the machines `lost`, and run a command of the runbooks."""
    for machine in lost:
        machine.run("systemctl stop raftkv; rm -r /var/lib/raftkv")
    for machine in lost:
        machine.run(step("backup", "Restore", "systemctl start"))
    sandbox.run(f"{command.strip()} --yes; raftkv health --config prod/client.toml")


def add_node(sandbox):
    sandbox.run(step("membership", "Add a node", "raftkv init"))
    n4 = Machine(sandbox, 4)
    set_up(n4)
    n4.run(step("systemd", "Install the service", "EnvironmentFile"))
    n4.run(step("membership", "Add a node", "systemctl start"))
    members = "raftkv member list --config prod/client.toml"
    until("n4 to vote", lambda: re.search(r"n4 +voter", sandbox.output(members)))
    assert n4.state() == ("active", "0")


def test_systemd(sandbox, bucket):
    """A client counts through an update, a kill, a hang, lost disks and a restore. A removed node stays stopped."""
    machines = n1, n2, n3 = install(sandbox, bucket)
    client = sandbox.stack.enter_context(
        connect("10.0.0.1:7001,10.0.0.2:7001,10.0.0.3:7001", sandbox.directory / "prod")
    )
    raftkv = "raftkv {} --config prod/client.toml".format
    fill(client)
    with Counter(client) as counter:
        for machine in machines:
            assert machine.state() == ("active", "0")
            machine.run(step("systemd", "Install the service", "EnvironmentFile"))
            machine.run("systemctl restart raftkv")
        bucket.next_backup()
        n1.run("systemctl kill --signal KILL --kill-whom main raftkv")
        until("n1 to restart", lambda: n1.state() == ("active", "1"))
        check_reload_and_watchdog(n2)

        assert n3.state() == ("active", "0")
        n3.run("systemctl stop raftkv; rm -r /var/lib/raftkv; systemctl start --no-block raftkv")
        sandbox.run(raftkv("member replace n3 --yes"))
        until("n3 to be ready", lambda: n3.state() == ("active", "0"))
        at_least = counter.value
        bucket.files.get(bucket.next_backup(), f"{sandbox.directory}/monday", recursive=True)
        counter.advances()
        assert [machine.state() for machine in machines] == [("active", "1"), ("active", "1"), ("active", "0")]

    sandbox.run("raftkv config set backup_to s3://backups/raftkv-2 --config prod/operator.toml")
    sandbox.run(raftkv("backup wait"))
    recover(sandbox, [n2, n3], step("recovery", "Recovering from the loss of a majority", "raftkv recover"))
    recover(
        sandbox, machines, step("backup", "Restore", "backup restore").replace("backups/raftkv", "backups/raftkv-2")
    )
    until("all to be ready", lambda: all(machine.state() == ("active", "0") for machine in machines))
    assert (int(client.get("count")), client.dbsize()) == (counter.value, 2001)

    for machine in machines:
        machine.run(step("backup", "Restore", "mktemp"))
    n1.run(restore_command("/mnt/monday"))
    for machine in machines:
        machine.run(step("backup", "Restore a manual backup", "systemctl start"))
    until("all to be ready", lambda: all(machine.state() == ("active", "0") for machine in machines))
    with Counter(client) as restored:
        assert at_least <= restored.value < counter.value
        assert client.dbsize() == 2001
        restored.advances()

    for machine in machines:
        machine.power_off()
    n1.boot()
    assert n1.state() == ("activating", "0")
    n2.boot()
    until("a quorum", lambda: n1.state() == n2.state() == ("active", "0"))
    sandbox.run(raftkv("member remove n3 --yes"))
    n3.boot()
    until("the removed node to stop", lambda: n3.state() == ("inactive", "0"))
    assert (n3.output("systemctl show raftkv -P Result"), int(client.get("count"))) == ("success", restored.value)

    add_node(sandbox)
    n2.power_off()
    assert client.incr("count") == restored.value + 1
