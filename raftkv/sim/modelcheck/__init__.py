"""A bounded model checker that explores every interleaving of three production Raft cores.

- `explore`: the breadth-first search.
- `node`: one node as a pure function, and its own invariants. `freeze`: a core as a hashable value.
- `invariants`: the safety properties between nodes. `reads`: that of follower reads.
- `tables`: numbers the states, and memoizes the transitions.
"""
