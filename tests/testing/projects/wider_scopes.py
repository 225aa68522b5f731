"""With the ``conftest.py`` of the guide on testing, early writes reach neither the development cluster nor a test."""

import unittest

import pytest
import shop

shop.client.set("at import", 1)


@pytest.fixture(scope="module")
def catalogue():
    shop.client.set("module fixture", 1)


class TestEarlyWrites(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        shop.remind.enqueue("ada")

    def test_no_task_is_queued(self):
        assert shop.tasks.list() == []


@pytest.mark.usefixtures("catalogue")
def test_no_key_exists():
    assert shop.client.dbsize() == 0
