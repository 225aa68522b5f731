"""Loses a majority or all disks, and runs `raftkv recover` or `raftkv backup restore` against the running nodes.

The script is `disaster LOSS FAULT`; see `episode`. It uses the simulated world and its hosts, with rules of its own.

- `site`: the nodes, their clients and the operators' commands.
- `history`: what was acknowledged, and the rules.
- `interruptions`: counts the steps of a recovery, so that a fault can strike at any of them.
- `episode`: one disaster, from the cluster's creation to the final check.
- `moved`: the same commands on nodes with the members' names, at new addresses.
- `service`: the same commands with --join, on the instances of a container platform.
- `sharded`: the same commands on the groups of a sharded cluster.
"""
