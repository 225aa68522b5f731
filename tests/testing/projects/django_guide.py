"""Tests of the settings and the worker module in the guide on Django, with the fixture of the guide on testing."""

from datetime import timedelta

import pytest
from django.core.cache import cache
from django.utils import timezone
from mysite.worker import export, tasks


@pytest.fixture(scope="module", autouse=True)
def _written_before_the_first_test():
    export.enqueue()
    cache.set("lasting", 1)


def test_a_task_runs_outside_the_tests_time_zone(cluster):
    with timezone.override("Asia/Tokyo"):
        result = export.enqueue()
        cluster.run_tasks(tasks)
    result.refresh()
    assert result.return_value == "UTC"


def test_the_schedule_fires(cluster):
    assert "shop.tasks.export" in [each.name for each in cluster.run_tasks(tasks, over=timedelta(hours=25))]


def test_a_task_that_no_module_has_imported_yet_runs(cluster):
    producer = type(tasks)(cluster.client)
    handle = producer.task(name="shop.elsewhere.late")(lambda: None).enqueue()
    cluster.run_tasks(tasks)
    assert tasks.get(handle.id).result(0) == "late"


@pytest.mark.parametrize("run", range(2))
def test_the_cache_starts_empty_and_expires(cluster, run):
    assert cache.add("lasting", 1, timeout=None)
    cache.set("page", "text", timeout=300)
    cluster.advance(300)
    assert (cache.get("page"), cluster.client.dbsize()) == (None, 1)
