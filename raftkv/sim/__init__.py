"""The deterministic simulator: runs whole clusters of production code on simulated time, disks and networks.

A *seed* determines everything about a run: the cluster, its load, its faults and the order of all events. Checkers
verify safety after every event, and the cluster must recover once the faults end. `raftkv verify` is the command line.

Each line below imports only from earlier lines:

- `env`: simulated time, disk, network, state store and WAL writer.
- `trace`: the event trace, and `Violation`. `quorum`: quorum counting for the checkers.
- `coverage`: the failure points and hazards that runs have reached.
- `checkers`: the safety checkers, and the model of the committed log.
- `environment`: what the nodes of a cluster share.
- `host`: one machine. `observed_machine`: the instrumented state machine.
- `node`: one simulated node.
- `workloads`: the clients.
- `swarm`: draws the configuration of a seed. `liveness`: the recovery checks.
- `faults`: the fault plan, and the functions that inject each kind of fault.
- `successors`: a recreated or restored cluster on the same machines. `sole_voter`: a copy from before the cluster grew.
- `cluster`: the run of one seed. Start reading here.
- `runner`: many seeds in parallel. `shrink`: reduces a failing fault plan.
- `report`: totals over many seeds.
- `shards`: a cluster that splits into two groups.
- `sweeps`: exhaustive crash and corruption experiments.
- `modelcheck`: a bounded model checker for the Raft core alone.
"""
