"""Tests of local commands, transactions and pub/sub."""
