"""`make test-changed`: as many slow tests as fit in a budget of time, those of the newest changes first.

- changes: the changed files, newest first
- priorities: which test files and programs belong to a change
- schedule: shares the time among them
- worker: the pytest plugin that runs one time slice of a file after another
"""
