"""The bank's tasks."""

from typing import Any

from django.conf import settings
from django_tasks import task  # with Django 6: from django.tasks import task

import raftkv
from bank.models import Receipt

client = raftkv.connect(settings.RAFTKV_URL)


@task(takes_context=True)
def deposit(context: Any, account: str, cents: int, note: str = "") -> int:
    """Add to a balance, and return the new one. The lock is held until the write has committed with the result."""
    Receipt.objects.get_or_create(id=context.job.id, cents=cents, note=note)
    with raftkv.Lock(client, f"account:{account}", ttl=5):
        balance = int(client.hget("balances", account) or 0) + cents
        context.job.writes.hset("balances", account, balance)
    return balance


@task(takes_context=True)
def audit(context: Any) -> None:
    """Append the sum of all balances to a list of the latest audits."""
    total = sum(map(int, client.hgetall("balances").values()))
    context.job.writes.rpush("audits", f"{context.job.id} {total}").ltrim("audits", -1000, -1)
