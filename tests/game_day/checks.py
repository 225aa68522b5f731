"""Checks that the cluster is in production shape, which means ready for the next disaster."""

import re
import shutil

from tests.game_day.ledger import USER
from tests.game_day.machines import Finding, settings_in

COPY_CLIENT, COPY_PEER = "127.0.0.1:7091", "127.0.0.1:7191"


def check_shape(day):
    """The cheap checks come first. The backup is checked under the leader that the procedure has left, and under the next."""
    day.wait_for_voters()
    check_writes(day)
    check_prod(day)
    check_backup(day)
    _succeed(day, "doctor", "--strict")
    for machine in day.followers_then_leader():
        day.terminal.run("systemctl restart raftkv", machine)
    day.wait_for_voters()
    check_writes(day)
    check_backup(day)


def check_writes(day):
    day.ledger.write()
    day.ledger.compare(day.url(USER), list(day.ledger.keys), "the cluster")


def check_prod(day):
    """New and rebuilt machines get their files from `prod/`, and the operator's commands their addresses."""
    for machine in day.all_machines:
        for original in (day.prod / machine.name).iterdir():
            copy = machine.etc / original.name
            if not copy.exists() or copy.read_bytes() != original.read_bytes():
                raise Finding(f"prod/{machine.name}/{original.name} differs from the file on {machine.name}")
    if set(day.servers()) != {machine.client for machine in day.all_machines}:
        members = ", ".join(machine.client for machine in day.all_machines)
        raise Finding(f"client.toml lists {', '.join(day.servers())}, but the nodes are at {members}")
    if (listed := settings_in(day.operator_toml)["cluster"]) != {one.name: one.peer for one in day.machines}:
        raise Finding(f"operator.toml lists {listed}, which are not the nodes")


def check_backup(day):
    """Restore the backup as a new cluster, start that, and read every write up to the latest."""
    day.ledger.write()
    keys, copy = list(day.ledger.keys), day.root / "copy"
    source = [day.path_of(day.location), "--key-file", day.prod / "backup.key"]
    _succeed(day, "backup", "wait")
    if day.second_group:
        _check_export(day, source, keys)
        return
    place = ["--data-dir", copy, "--name", "copy", "--peer", COPY_PEER]
    _succeed(day, "backup", "restore", *source, "--new-cluster", *place)
    day.start_copy(["node", *place, "--client", COPY_CLIENT], day.root)
    day.ledger.compare(f"raftkv://{day.login(USER)}@{COPY_CLIENT}", keys, "a restore of the backup")
    day.stop_copies()
    shutil.rmtree(copy)


def _check_export(day, source, keys):
    """An export replays the backups of all groups. tests/node/shards restores and resumes them."""
    exported = set(re.findall(r'"key":"([^"]+)"', _succeed(day, "backup", "export", *source)))
    if lost := [key for key in keys if key not in exported]:
        raise Finding(f"an export of the backup lacks {len(lost)} acknowledged writes, such as {lost[-1]}")


def _succeed(day, *words):
    code, output = day.terminal.raftkv(*words)
    if code:
        raise Finding(f"raftkv {' '.join(words[:2])} exits with {code}:\n{output}")
    return output
