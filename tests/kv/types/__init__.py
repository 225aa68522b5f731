"""Tests of the collection types."""
