"""Makes a peer fail at each request of a recovery, in a few milliseconds for each trial.

The command and each node's part in a recovery are the product's code, from the requests' encoding to the files that
record a hold. Raft, the stored data and the handshake are small models. `tests.server_sim` injects the same faults into
whole servers, which takes a hundred times as long.

- `loop`: the virtual clock, and processes that can be killed.
- `network`: carries the requests, counts their steps, and injects the faults.
- `nodes`: a node, with its modelled data.
- `cluster`: the nodes and the backup of one trial, and the model of Raft.
- `rules`: what must hold.
- `scenarios`: the disasters, and what the operator does about them.
- `restored`: the scenarios in which a node was restored offline, and asks its peers as it starts.
- `sweep`: finds the steps of a scenario, and runs a trial for each step and fault.
"""
