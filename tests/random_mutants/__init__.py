"""Plants faults that nobody chose in the Raft core, the replica, and the decisions of a start and of a recovery.

The mutants of `tests/mutants` break the rules that their authors thought of. These come from mutmut's operators, and show
which code the quick tests run without checking it. No file is changed: each fault exists only in a forked process.

- `areas`: the source files, and the tests that should notice their faults.
- `faults`: finds the possible faults with mutmut, and draws a sample.
- `planting`: replaces the code of a loaded function.
- `trials`: a pytest plugin that runs the tests against each fault.
"""
