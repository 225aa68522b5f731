"""Tests of the coordination classes and commands, against nodes in the test process."""
