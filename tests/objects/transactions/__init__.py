"""Tests of transactions over replicated objects."""
