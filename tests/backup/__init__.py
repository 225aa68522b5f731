"""Tests of backups: the format, retention, restoring, and taking them from running nodes."""
