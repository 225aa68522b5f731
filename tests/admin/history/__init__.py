"""Tests of the history: keeping it, rebuilding the past, and rewinding."""
