"""The logged commands that change users, which carry hashes and never passwords, and the reads of access control."""

from typing import Annotated, ClassVar, Final

from msgspec import Meta, msgpack
from msgspec.structs import replace

from raftkv.kv.acl import rules, users
from raftkv.kv.acl.users import DEFAULT, OPEN_DEFAULT, SUMMARY, USERS, User
from raftkv.kv.command import Read, Write
from raftkv.kv.coordination import leases, task_profiles, task_records, tasks
from raftkv.kv.replies import OK, Reply, fail
from raftkv.kv.state.keyspace import ROW_STEPS, Changes, Keyspace

MAX_USERS: Final = 1_000
MAX_NAME_BYTES: Final = 256
MAX_RULES: Final = 1_000
"""The most rules in one ACL SETUSER."""
MAX_USER_BYTES: Final = 16 << 10
"""The longest line in ACL LIST. Every node holds all users in memory, and reloads them after each change."""

_REMEMBERED: Final = 100
"""How many password files and resets are remembered as applied."""

Name = Annotated[bytes, Meta(min_length=1, max_length=MAX_NAME_BYTES)]


def _store(changes: Changes, name: bytes, user: User | None) -> bool:
    """Store or delete a user, and return whether it had a row."""
    existed = USERS.get(changes, name) is not None
    before = users.summary(changes)
    changes.budget.step(2 * ROW_STEPS)
    changes.pushed[users.CHANGED] = None
    USERS.put(changes, name, user)
    SUMMARY.put(
        changes, b"", replace(before, revision=changes.index, count=before.count + (user is not None) - existed)
    )
    return existed


class SetUser(Write, frozen=True, array_like=True, gc=False, tag=350):
    """ACL SETUSER, with the result of `rules.parse`."""

    logged_as: ClassVar[str] = "ACL"
    since_version: ClassVar[int] = 2
    grows = False

    name: Name
    rules: Annotated[tuple[bytes, ...], Meta(max_length=MAX_RULES)]

    def apply(self, changes: Changes) -> Reply:
        before = users.find(changes, self.name)
        if before is None and users.summary(changes).count >= MAX_USERS:
            fail(f"a cluster has at most {MAX_USERS} users")
        changes.work(len(self.rules) * (len(self.rules) // 8 + 8))
        user = rules.apply(before or User(self.name), self.rules)
        if len(rules.describe(user)) > MAX_USER_BYTES:
            fail(f"the rules of a user have at most {MAX_USER_BYTES} bytes")
        _store(changes, self.name, user)
        return OK


class DeleteUsers(Write, frozen=True, array_like=True, gc=False, tag=351):
    """ACL DELUSER."""

    logged_as: ClassVar[str] = "ACL"
    since_version: ClassVar[int] = 2
    grows = False

    names: tuple[bytes, ...]

    def apply(self, changes: Changes) -> Reply:
        if DEFAULT in self.names:
            fail("The 'default' user cannot be removed")
        return sum(_store(changes, name, None) for name in self.names if USERS.get(changes, name) is not None)


class ApplyPasswordFile(Write, frozen=True, array_like=True, gc=False, tag=352):
    """Give the default user the password of a node's file.

    Each password is applied once. So a node that restarts with an outdated file does not undo a later change.
    """

    logged_as: ClassVar[str] = "ACL"
    since_version: ClassVar[int] = 2
    grows = False

    hashed: bytes

    def apply(self, changes: Changes) -> Reply:
        earlier = users.summary(changes).password_files
        if self.hashed not in earlier:
            default = users.find(changes, DEFAULT) or OPEN_DEFAULT
            _store(changes, DEFAULT, users.with_password_file(default, self.hashed, earlier))
            files = (*earlier, self.hashed)[-_REMEMBERED:]
            SUMMARY.put(changes, b"", replace(users.summary(changes), password_files=files))
        return OK


class ResetDefaultUser(Write, frozen=True, array_like=True, gc=False, tag=353):
    """The offline reset: enable the default user, with all permissions and only the password `hashed`.

    Without a password, it needs none. The reset `id` is applied once.
    """

    logged_as: ClassVar[str] = "ACL"
    since_version: ClassVar[int] = 2
    grows = False

    id: bytes
    hashed: bytes | None

    def apply(self, changes: Changes) -> Reply:
        if self.id not in users.summary(changes).resets:
            default = OPEN_DEFAULT if self.hashed is None else users.with_password_file(OPEN_DEFAULT, self.hashed, ())
            _store(changes, DEFAULT, default)
            before = users.summary(changes)
            SUMMARY.put(changes, b"", replace(before, resets=(*before.resets, self.id)[-_REMEMBERED:]))
        return OK


class ReadUsers(Read, frozen=True, array_like=True, gc=False):
    """Return the encoded `UserTable`, or None if it is still that of `revision`."""

    revision: int

    def read(self, keys: Keyspace) -> Reply:
        return None if users.summary(keys).revision == self.revision else msgpack.encode(users.load(keys))


class TaskQueue(Read, frozen=True, array_like=True, gc=False):
    """Return the queue of the attempt `fence`, or else of the task in `database`, or None."""

    database: int
    id: bytes
    fence: int | None

    def read(self, keys: Keyspace) -> Reply:
        with keys.selected(self.database):
            running = None if self.fence is None else tasks.attempt(keys, self.id, self.fence)
            task = running or task_records.find(keys, self.id)
        return None if task is None else task.options.queue


class ProfileQueues(Read, frozen=True, array_like=True, gc=False):
    """Return the queues of a worker's profile, or None."""

    id: bytes

    def read(self, keys: Keyspace) -> Reply:
        profile = task_profiles.TABLE.get(keys, self.id)
        return None if profile is None else [*profile.queues]


class LeaseIsOwned(Read, frozen=True, array_like=True, gc=False):
    """Return 1 if a lease was granted to `user`, or is known to have ended."""

    id: int
    user: bytes

    def read(self, keys: Keyspace) -> Reply:
        lease = leases.find(keys, self.id)
        return int(self.id <= leases.last_id(keys) if lease is None else lease.owner == self.user)
