"""Tests of showing, exporting and importing data."""
