"""What a history reveals about each list: who appended each element, who read what, and the order of the elements.

Lists only grow, so in a correct history every read is a prefix of the longest one, which gives the order. Only committed
transactions have reads. This module collects the facts, and leaves judging them to `rules` and `dependencies`.
"""

from collections import defaultdict
from collections.abc import Iterable

from msgspec import Struct

from raftkv_cli.chaos.append.history import Append, Element, Key, Transaction

Elements = tuple[Element, ...]


class Observation(Struct, frozen=True, gc=False):
    """A read of one list. `own` are the reader's earlier appends to it, with which `elements` must end."""

    reader: Transaction
    elements: Elements
    own: Elements

    @property
    def found(self) -> int:
        """The length of the list before the reader's own appends."""
        return len(self.elements) - len(self.own)

    @property
    def ends_with_own(self) -> bool:
        """Whether the reader saw its own appends. If not, `found` means nothing."""
        return not self.own or self.elements[-len(self.own) :] == self.own


class ListHistory:
    """The appends and reads of one list."""

    def __init__(self) -> None:
        self.writers: dict[Element, Transaction] = {}
        """Who attempted each append, whatever the outcome."""
        self.appends: dict[Transaction, list[Element]] = {}
        """The elements of each of those transactions, in its order."""
        self.reads: list[Observation] = []
        """The reads, with those of one transaction together and in its order."""
        self.longest: Observation | None = None

    @property
    def order(self) -> Elements:
        """The elements of the longest read."""
        return () if self.longest is None else self.longest.elements


def by_list(transactions: Iterable[Transaction]) -> dict[Key, ListHistory]:
    """Return the history of each list."""
    lists: defaultdict[Key, ListHistory] = defaultdict(ListHistory)
    for transaction in transactions:
        for operation in transaction.operations:
            history = lists[operation.key]
            if isinstance(operation, Append):
                history.writers[operation.element] = transaction
                history.appends.setdefault(transaction, []).append(operation.element)
            elif operation.elements is not None:
                read = Observation(transaction, operation.elements, tuple(history.appends.get(transaction, ())))
                history.reads.append(read)
                if len(read.elements) > len(history.order):
                    history.longest = read
    return dict(lists)
