"""Tests of `raftkv backup list`, `export` and `rollback`, and of the steps that restores advise."""
