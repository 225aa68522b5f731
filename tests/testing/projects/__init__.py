"""The tests of other projects. `test_projects.py` puts each beside its unedited program, and runs pytest there."""
