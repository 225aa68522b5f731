"""Tests of ``examples/django_bank``, whose tasks use a second client and the database."""

import pytest
import worker
from django.apps import apps
from django.core.management import call_command
from django.db import transaction
from django.test import Client

call_command("migrate", "--run-syncdb")


@pytest.mark.parametrize("run", range(2))
def test_a_deposit_commits_once_in_the_tests_transaction(raftkv_single_node, run):
    raftkv_single_node.redirect(worker.tasks)
    web, receipts = Client(SERVER_NAME="localhost"), apps.get_model("bank", "Receipt").objects
    with transaction.atomic():
        web.post("/accounts/ada/deposits", {"cents": 250})
        raftkv_single_node.run_tasks(worker.tasks, crash=True, over=4)
        assert (web.get("/accounts/ada").json(), receipts.count()) == ({"cents": 250}, 1)
        assert raftkv_single_node.client.llen("audits") == 2
        transaction.set_rollback(True)
    assert receipts.count() == 0
