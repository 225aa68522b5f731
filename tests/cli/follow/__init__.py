"""Tests of `raftkv import redis --follow`."""
