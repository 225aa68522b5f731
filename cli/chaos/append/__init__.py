"""The list-append workload, and a checker of strict serializability for its histories.

A transaction reads whole lists, and appends elements that are unique in their list. Each read therefore shows the order
of all earlier appends, from which the dependencies between transactions follow. The method is that of Kingsbury and
Alvaro, "Elle: Inferring Isolation Anomalies from Experimental Observations" (VLDB 2020).

::

    run           one run, and its report
    generator     chooses the transactions and their lists
    clients       the threads that perform and record them
    protocols     the ways to send one, and what each reply says about its outcome
    recorder      writes the history in Jepsen's format

    edn           parses EDN
    history       pairs the entries of a history into transactions
    checker       gives the verdict
    lists         collects the appends and reads of each list
    rules         the anomalies that show in one list
    dependencies  the graph of dependencies between transactions
    cycles        finds short cycles in that graph, and names them
    explanation   puts an anomaly into sentences

The second group needs no cluster, and depends on nothing in the first.

Each transaction has one to four reads and appends on a few lists. Clients send them to every node, and never retry.
They use single commands, `MULTI` at once or step by step, `WATCH`, Lua scripts and `transact`, to which `--read` does
not apply. Every fourth client only reads, and at the end every list is read.

A transaction is recorded as failed if its error promises no effect, or if `EXEC` was never sent. Without a reply, its
outcome is unknown. The faults are those of the register workload, without the applications. In addition, a member is
removed and added again, or wiped and replaced. The nodes compact their logs after 300 entries, so that followers need
snapshots. Their `request_timeout_ms` is 1 second, so that errors arrive before the clients give up. The next fault
waits until the clients have committed 60 transactions for each fault so far, so a slow machine gets fewer faults.
"""
