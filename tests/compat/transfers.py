"""A program for any release from 0.8.0 on: ``URL NAME`` makes transfers until the key ``stop`` exists."""

import sys

import raftkv


def transfer(client, name):
    """Move 1 from the bank to the account `name`, and record the bank's debt in the ledger."""

    def work(t):
        accounts = raftkv.ReplicatedDict(client, "accounts").using(t)
        accounts["bank"] = accounts.get("bank", 0) - 1
        accounts[name] = accounts.get(name, 0) + 1
        raftkv.ReplicatedList(client, "ledger").using(t).append(-accounts["bank"])

    client.transact(work)


if __name__ == "__main__":
    with raftkv.connect(sys.argv[1], timeout=120) as shared:
        while not shared.exists("stop"):
            transfer(shared, sys.argv[2])
            shared.blpop("nothing", 0.05)
