"""Runs the tests that are marked `simulated` in the simulated world, with their own fixtures and assertions.

- `items`: stands in for those tests in the suite's process, which keeps the real world.
- `__main__`: a second pytest process, which has the simulated world, and forks once for each test.
- `processes`: simulates the processes of a `Cluster`.
"""
