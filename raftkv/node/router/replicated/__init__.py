"""Replicated requests, from an issued read or write to its reply. Start at `requests.ReplicatedRequests`.

::

    requests.py           the interface to the rest of the router; follows the changes of leader
    session.py            this node's write session: the queue, sequence numbers, retries and timeouts
    pops.py               the writes that wait for their outcome instead of timing out
    abandoned_scripts.py  refuses a script that its client sends again during a stall
    encoded_size.py       the limit on the size of a write once it is encoded
    sender.py             sends session batches to the proposer or to the leader
    proposer.py           on the leader, turns the session batches of all nodes into log entries
    resubmission.py       resubmits commands that the state machine deferred
    apply_delay.py        postpones deadlines while a very long entry is applied
    ack_levels.py         acknowledges writes early or late, for RAFTKV.ACK leader and all
    reads.py              decides how fresh a state each read needs
    read_index.py         obtains read indexes, and gives them to peers
    read_execution.py     executes reads within the budget of a loop iteration
    read_run.py           consecutive reads of one connection, waiting for their replies
    logged_reads.py       reads among the writes, and their withdrawal if they turn out to be long
    targets.py            what reads and ack levels need to know about a client
"""
