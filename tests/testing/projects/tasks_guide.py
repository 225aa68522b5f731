"""Tests of ``app.py`` from the guide on tasks, and of ``examples/word_count.py``."""

from datetime import timedelta

import app
import pytest
import word_count

import raftkv

app.client.ping()  # it has connected before the first test


@pytest.mark.parametrize("crash", [False, True])
def test_an_album_is_resized_once(raftkv_single_node, crash):
    raftkv_single_node.redirect(app.tasks)
    album = app.resize_album.enqueue(["a.jpg", "b.jpg"])
    raftkv_single_node.run_tasks(app.tasks, crash=crash)
    assert [app.tasks.get(each).result(0) for each in album.result(0)] == [3, 3]
    assert app.client.get("resized") == b"2"


def test_a_later_test_that_forgets_to_redirect_fails():
    for client in (app.client, word_count.client, raftkv.connect("raftkv://localhost:7001")):
        with pytest.raises(raftkv.Unavailable, match="redirect"):
            client.set("forgotten", 1)


def test_the_cleanup_runs_each_night(raftkv_single_node):
    raftkv_single_node.redirect(app.client)
    names = [each.name for each in raftkv_single_node.run_tasks(app.tasks, over=timedelta(days=7, hours=2))]
    assert names in (["cleanup"] * 7, ["cleanup"] * 8)


def test_no_word_is_counted_twice(raftkv_single_node, tmp_path):
    raftkv_single_node.redirect(word_count.client)
    for name, text in (("one", "tea tea milk"), ("two", "Tea")):
        (tmp_path / name).write_text(text)
    run = word_count.split.enqueue([str(path) for path in tmp_path.iterdir()])
    raftkv_single_node.run_tasks(word_count.tasks, crash=True)
    assert word_count.tasks.get(run.result()).result(timeout=0) == "3 tea\n1 milk"
