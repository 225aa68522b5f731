"""Tests of what a node checks and repairs at its start."""
