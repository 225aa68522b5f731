"""Tests of the continuous backup and the automatic restore."""
