"""Generators of the manual's reference pages, and tests that keep the manual true. `make docs` runs the generators."""
