"""The procedures of a chain. Each is an incident, and the runbooks that answer it.

A procedure that goes back in time is a generator. Its part before `yield` takes the backup or the copy, and runs before the
*previous* procedure, so that the cluster goes back across that procedure.
"""

from raftkv.admin.cluster import Admin
from raftkv.errors import ReplyError
from tests.game_day.machines import until
from tests.game_day.runbooks import (
    backup,
    bad_release,
    configuration,
    history,
    membership,
    recovery,
    security,
    sharding,
    upgrading,
    users,
)


def _back_up_all_writes(day):
    """Pause the application, so that the ledger knows exactly which writes the backup has."""
    day.ledger.pause()
    day.ledger.write()
    day.terminal.run("raftkv backup wait")


def replace(day):
    """A node's data is damaged."""
    machine = day.shuffled()[0]
    machine.damage_data()
    recovery.replace_node(day, machine)


def rebuild(day):
    """A machine is lost, and is set up again from prod/."""
    machine = day.shuffled()[0]
    machine.lose_machine()
    recovery.replace_node(day, machine)


def put_back(day):
    """A node gets an old copy of its directory."""
    # The procedure in between may remove one machine.
    copies = {machine: day.root / f"snapshot-{next(day.numbers)}" for machine in day.shuffled()[:2]}
    for machine, copy in copies.items():
        machine.take_snapshot(copy)
    yield
    machine = next(machine for machine in copies if machine in day.machines)
    recovery.put_back_copy(day, machine, copies[machine])


def recover(day):
    """One machine is lost, and the data of a second is damaged."""
    _, lost, damaged = day.shuffled()
    _back_up_all_writes(day)
    lost.lose_machine()
    damaged.damage_data()
    recovery.recover(day, [lost, damaged])
    day.ledger.resume()


def restore(day):
    """All machines are lost."""
    _back_up_all_writes(day)
    for machine in day.machines:
        machine.lose_machine()
    backup.restore(day)
    day.ledger.resume()


def restore_at(day):
    """The cluster goes back to an earlier moment of the continuous backup."""
    _back_up_all_writes(day)
    position = day.ledger.position()
    keys, source, passphrase = list(day.ledger.keys), day.location, (day.prod / "backup.key").read_bytes()
    day.ledger.resume()
    yield
    _back_up_all_writes(day)
    backup.restore_moment(day, source, position, passphrase)
    day.ledger.go_back_to(keys)
    day.ledger.resume()


def restore_manual(day):
    """The cluster goes back to a manual backup."""
    day.ledger.pause()
    day.ledger.write()
    keys, source, passphrase = list(day.ledger.keys), backup.back_up(day), (day.prod / "backup.key").read_bytes()
    day.ledger.resume()
    yield
    day.ledger.pause()
    backup.restore_manually(day, source, passphrase)
    day.ledger.go_back_to(keys)
    day.ledger.resume()


def prune(day):
    """The backups from before a restore or a recovery are deleted."""
    backup.after_restore(day, prunes=True)


def undo(day):
    """A wrong command deletes all keys."""
    day.ledger.write()
    day.terminal.run("raftkv shell FLUSHALL")
    history.undo_write(day)


def take_keys(day):
    """All keys are deleted, and come back from the backup."""
    _back_up_all_writes(day)
    position = day.ledger.position()
    day.terminal.run("raftkv shell FLUSHALL")
    day.ledger.resume()
    bad_release.take_keys(day, position)


def add_and_remove(day):
    """A fourth voter joins, and another leaves, which makes their number odd again."""
    leaving = day.shuffled()[0]
    membership.add_node(day)
    membership.remove_node(day, leaving)


def _retiring_password(day, change):
    old = {machine: day.url(machines=[machine]) for machine in day.all_machines}
    change(day)
    until("all nodes to refuse the old password", lambda: all(map(_is_refused, old.values())))


def _is_refused(url):
    try:
        Admin(url).ask("PING")
    except ReplyError as error:
        return error.code == "WRONGPASS"
    return False


def password(day):
    """The default user gets a new password."""
    _retiring_password(day, users.change_password)


def locked_out(day):
    """The operator has lost the password."""
    _retiring_password(day, users.reset_password)


def shard(day):
    """The cluster gets a second group, and then a new password, which each group must learn."""
    sharding.add_group(day)
    password(day)


def upgrade(day):
    """The cluster goes from the last release to this code, back, and forward for good."""
    upgrading.upgrade(day)
    upgrading.roll_back(day)
    upgrading.upgrade(day)
    upgrading.finish_upgrade(day)


DATA_PROCEDURES = {
    "replace": replace,
    "rebuild": rebuild,
    "put_back": put_back,
    "recover": recover,
    "restore": restore,
    "restore_at": restore_at,
    "restore_manual": restore_manual,
    "undo": undo,
    "take_keys": take_keys,
    "practise": backup.practise_restore,
    "new_location": backup.change_location,
    "prune": prune,
    "passphrase": security.change_passphrase,
    "password": password,
    "add_and_remove": add_and_remove,
    "swap": membership.swap_machine,
    "move": membership.move_node,
}
"""Those that touch data or backups. `make torture` runs all their ordered pairs."""
PROCEDURES = DATA_PROCEDURES | {
    "cluster_setting": configuration.store_setting,
    "setting": configuration.change_setting,
    "certificates": security.renew_certificates,
    "secret": security.rotate_secret,
    "locked_out": locked_out,
    "shard": shard,
    "upgrade": upgrade,
}
