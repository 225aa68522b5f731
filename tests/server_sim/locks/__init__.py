"""The script `locks`: programs use the unmodified leases, locks, semaphores and elections, over slow and lossy links.

- `episode`: draws the cluster, the programs and the faults of a seed, and runs them.
- `programs`: the client processes, blocking and asyncio.
- `faults`: late and lost packets, pauses, leader changes, and revocations by an operator.
- `grants`: what the cluster has granted.
- `beliefs`: what the programs believe, and the rules that compare the two.
"""
