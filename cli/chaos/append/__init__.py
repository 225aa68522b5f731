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
"""
