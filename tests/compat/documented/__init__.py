"""The examples and code blocks of the last release's manual, run on today's code. See ../README.md.

catalogue.py        which of the release's tests runs which page or example
upgrade_steps.toml  the edits that a user has to make to those programs
tree.py             builds the directory in which they run
"""
