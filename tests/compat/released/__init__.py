"""Runs the examples, guides and tests of public behaviour of each release, unchanged, on today's code."""
