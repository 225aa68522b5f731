"""`make release-check`.

- jobs: the list of jobs
- runner: runs those that have not passed, and records their results
- coverage: the verdict on the simulation jobs together
- costs, cost_client: the comparison with the last release's CPU time
"""
