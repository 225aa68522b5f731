"""Users' programs whose data the releases stored in `data/`. They use only the public API, so they run on every release."""

from dataclasses import dataclass, field
from datetime import UTC, datetime
from decimal import Decimal
from uuid import UUID

import raftkv
from raftkv.objects import syncobj

PASSWORD = "correct horse"
NOON = datetime(2030, 1, 2, 12, tzinfo=UTC)


@dataclass
class Order:
    """A value with types that JSON does not have."""

    price: Decimal
    token: bytes
    placed: datetime
    tags: frozenset[str] = frozenset()


ORDER = Order(Decimal("1.50"), b"\x00\xff", NOON, frozenset({"rush"}))


class Bank(raftkv.Machine):
    """Accounts, and when each deposit was made."""

    accounts: dict[str, int] = field(default_factory=dict)
    times: list[datetime] = field(default_factory=list)

    @raftkv.command
    def deposit(self, who: str, amount: int, note: bytes = b"") -> int:
        """Add to an account. A long `note` makes the journal long enough for a checkpoint."""
        self.accounts[who] = self.accounts.get(who, 0) + amount
        self.times.append(self.now)
        if amount < 0:
            raise ValueError("the deposit is undone")
        return self.accounts[who]

    @raftkv.query
    def state(self) -> tuple[dict[str, int], list[datetime]]:
        """Everything."""
        return self.accounts, self.times


class Wiki(raftkv.Machine):
    """Pages whose values have types that no annotation names."""

    pages: dict[int, dict] = field(default_factory=dict)
    edits: int = 0

    @raftkv.command
    def edit(self, page: int, author: UUID, text: str) -> int:
        """Replace a page, and return the number of edits so far."""
        self.edits += 1
        self.pages[page] = {"author": author, "fee": Decimal(len(text)) / 100, "revision": (page, self.edits)}
        return self.edits

    @raftkv.query
    def describe(self) -> str:
        """The pages, as text that shows their types."""
        return repr(self.pages)


class EditedWiki(Wiki):
    """A later form of the class, whose count shows how many calls it has replayed."""

    @raftkv.command
    def edit(self, page: int, author: UUID, text: str) -> int:
        """Replace a page, and count that twice."""
        self.edits += 1
        return Wiki.edit(self, page, author, text)


def collections(node):
    """The replicated collections of the embedded node, by name."""
    return {
        "settings": raftkv.ReplicatedDict(node, "settings"),
        "tokens": raftkv.ReplicatedDict(node, "tokens", bytes),
        "orders": raftkv.ReplicatedDict(node, "orders", Order),
        "list": raftkv.ReplicatedList(node, "list"),
        "queue": raftkv.ReplicatedQueue(node, "queue"),
        "set": raftkv.ReplicatedSet(node, "set"),
        "counter": raftkv.ReplicatedCounter(node, "counter"),
    }


def host_class(library):
    """A class of `library`, which is pysyncobj or raftkv's replacement for it."""

    class Host(library.SyncObj):
        def __init__(self, address, consumers=(), **conf):
            super().__init__(address, [], conf=library.SyncObjConf(**conf), consumers=list(consumers))
            self.kept = []

        @library.replicated
        def keep(self, value):
            self.kept.append(value)
            return len(self.kept)

    return Host


def batteries():
    """One consumer of each kind that holds data."""
    kinds = (
        syncobj.ReplCounter,
        syncobj.ReplDict,
        syncobj.ReplList,
        syncobj.ReplSet,
        syncobj.ReplQueue,
        syncobj.ReplPriorityQueue,
    )
    return [kind() for kind in kinds]
