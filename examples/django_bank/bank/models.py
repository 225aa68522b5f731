"""The bank's table."""

from django.db import models


class Receipt(models.Model):  # type: ignore[misc]
    """A deposit. Its key is the task's id, so an attempt that is repeated adds no second receipt."""

    id = models.CharField(primary_key=True, max_length=200)
    cents = models.IntegerField()
    note = models.TextField()
