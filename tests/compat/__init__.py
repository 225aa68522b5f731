"""Compatibility with release 0.1.0 (commit 98a01c4), which wrote format version 1. README.md in this directory explains the parts."""
