"""`make release-check`.

- jobs: the list of jobs
- changes: whether the deployment files have changed since a release, apart from its version
- uses: the files that a test uses
- recorder: records the files that a job opens
- inputs: the digest for which a result holds
- runner: runs the jobs that have not passed
- results: the record of each attempt, and the report
- coverage: the verdict on the simulation jobs together
- costs, cost_client: the comparison with the last release's CPU time
"""
