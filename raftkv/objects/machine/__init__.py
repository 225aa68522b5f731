"""Replicated state machines that programs define."""

from __future__ import annotations

from raftkv.objects.machine.definition import Machine, command, query

__all__ = ["Machine", "command", "query"]
