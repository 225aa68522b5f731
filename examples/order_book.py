"""An exchange whose three processes replicate one order book, with no separate server. Each reads orders from stdin.

    python examples/order_book.py 1      # also 2 and 3, each in its own terminal
    sell ann 10 101
    buy bob 4 102

Trading survives `kill -9` of any process. Check determinism here with `raftkv verify machine order_book:OrderBook`.
"""

import sys
from dataclasses import field
from typing import Annotated

from msgspec import Meta, Struct

import raftkv

HOST = "127.0.0.1"
Positive = Annotated[int, Meta(gt=0)]


class Order(Struct):
    """An order for `size` units at `price` or better. As a trade: the counterparty, the size and the price."""

    who: str
    size: int
    price: int


class OrderBook(raftkv.Machine):
    """The resting orders, in price-time priority."""

    buyers: list[Order] = field(default_factory=list)
    sellers: list[Order] = field(default_factory=list)

    @raftkv.command
    def buy(self, who: str, size: Positive, price: Positive) -> list[Order]:
        """Buy from the cheapest sellers and return the trades. Any remainder rests in the book."""
        return self._trade(Order(who, size, price), self.buyers, self.sellers, -1)

    @raftkv.command
    def sell(self, who: str, size: Positive, price: Positive) -> list[Order]:
        """Sell to the highest bidders and return the trades. Any remainder rests in the book."""
        return self._trade(Order(who, size, price), self.sellers, self.buyers, 1)

    def _trade(self, order: Order, own: list[Order], others: list[Order], sign: int) -> list[Order]:
        trades = []
        while order.size and others and sign * (others[0].price - order.price) >= 0:
            size = min(order.size, others[0].size)
            trades.append(Order(others[0].who, size, others[0].price))
            order.size -= size
            others[0].size -= size
            if not others[0].size:
                del others[0]
        if order.size:
            own.append(order)
            own.sort(key=lambda one: sign * one.price)
        return trades


def main(number: int, base: int = 7001) -> None:
    """Run process `number` of three. Client ports start at `base`, and peer ports at `base` + 100."""
    members = {f"n{other + 1}": f"{HOST}:{base + other + 100}" for other in range(3)}
    name, client = f"n{number}", f"{HOST}:{base + number - 1}"
    with raftkv.Node(f"orders-{number}", name=name, client=client, peer=members[name], cluster=members) as node:
        book = OrderBook.replicated(node, "book")
        print("ready", flush=True)
        for line in sys.stdin:
            try:
                side, who, size, price = line.split()
                print({"buy": book.buy, "sell": book.sell}[side](who, int(size), int(price)), flush=True)
            except KeyError, ValueError, raftkv.InvalidRequest:
                print("write: buy or sell, who, how many, the price", flush=True)


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
