"""The examples that run nodes, as their readers run them: several processes, of which some are killed."""

import queue
import re
import runpy
import subprocess
import sys
import threading
import urllib.parse
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from http.cookiejar import CookieJar
from pathlib import Path
from typing import IO

import flask
import pytest

import raftkv
from raftkv.admin.cluster import Admin
from raftkv.client.direct import Unreachable
from raftkv.errors import ReplyError
from raftkv.net.loopback import HOST
from raftkv_cli.polling import wait_until
from tests.objects.conftest import node_at
from tests.ports import free_base

EXAMPLES = Path(__file__).resolve().parents[2] / "examples"
DEADLINE_SECONDS = 60.0


@contextmanager
def three(example: str, directory: Path, *more: str) -> Iterator[tuple[int, list[subprocess.Popen[str]]]]:
    """Three processes of an example, and the port from which on they are found."""
    base = free_base()
    started: list[subprocess.Popen[str]] = []
    try:
        for number in (1, 2, 3):
            command = [sys.executable, str(EXAMPLES / example), str(number), str(base), *more]
            started.append(
                subprocess.Popen(command, cwd=directory, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)
            )
        yield base, started
    finally:
        for process in started:
            process.kill()
            process.communicate()


@pytest.mark.long
def test_a_session_goes_on_at_any_worker(tmp_path: Path) -> None:
    """Logins and feature flags reach all workers and survive one's death. An unknown session key is replaced."""
    with three("flask_app.py", tmp_path) as (base, workers):
        visitor = urllib.request.build_opener(urllib.request.HTTPCookieProcessor(CookieJar()))

        def ask(number: int, page: str = "", **form: str) -> str | None:
            data = urllib.parse.urlencode(form).encode() if form else None
            try:
                with visitor.open(f"http://{HOST}:{base + 199 + number}/{page}", data, DEADLINE_SECONDS) as answer:
                    text: str = answer.read().decode()
                    return text
            except OSError:
                return None

        for number in (1, 2, 3):
            assert wait_until(f"worker {number}", partial(ask, number), DEADLINE_SECONDS) == "hello stranger\n"
        assert ask(1, "login", name="Alice") == "welcome\n"
        assert ask(2) == "hello Alice\n"
        workers[0].kill()
        assert wait_until("an answer after the death", lambda: ask(3), DEADLINE_SECONDS) == "hello Alice\n"
        with raftkv.connect(f"raftkv://{HOST}:{base + 1}", timeout=DEADLINE_SECONDS) as client:
            client.hset("features", "shout", "true")
            [key] = client.hkeys("sessions")
        wait_until("the feature", lambda: ask(2) == ask(3) == "HELLO ALICE\n", DEADLINE_SECONDS)
        visitor = urllib.request.build_opener()
        visitor.addheaders = [("Cookie", "session=chosen")]
        assert ask(2, "login", name="Mallory") == "welcome\n"
        with raftkv.connect(f"raftkv://{HOST}:{base + 1}", timeout=DEADLINE_SECONDS) as client:
            assert b"chosen" not in client.hkeys("sessions")
            assert key in client.hkeys("sessions")


def test_a_session_holds_whatever_flask_puts_there(own_logging: None) -> None:
    """A message that is flashed is a tuple, which JSON has not."""

    def save() -> str:
        flask.flash("saved")
        return "done"

    with node_at(None, client=None) as node:
        app = runpy.run_path(str(EXAMPLES / "flask_app.py"))["make_app"](node)
        app.add_url_rule("/flash", view_func=save)
        app.add_url_rule("/flashed", view_func=lambda: str(flask.get_flashed_messages()), endpoint="flashed")
        visitor = app.test_client()
        assert [visitor.get(page).text for page in ("/flash", "/flashed", "/flashed")] == ["done", "['saved']", "[]"]


@pytest.mark.long
def test_a_job_runs_once_in_each_period(tmp_path: Path) -> None:
    """Three processes agree on who runs it, second for second. When the one is killed whose node leads, the others go on."""
    said: queue.SimpleQueue[int] = queue.SimpleQueue()

    def listen(output: IO[str]) -> None:
        with suppress(ValueError):  # the test has closed the pipe
            for line in output:
                said.put(int(line.removeprefix("the job of period ")))

    with three("cron.py", tmp_path, "1") as (base, processes):
        for process in processes:
            assert process.stdout is not None
            threading.Thread(target=listen, args=(process.stdout,), daemon=True).start()
        periods = [said.get(timeout=DEADLINE_SECONDS) for _ in range(3)]

        def leader() -> str | None:
            try:
                return Admin(f"{HOST}:{base}").status().leader
            except Unreachable, ReplyError:
                return None

        name = wait_until("a leader", leader, DEADLINE_SECONDS)
        processes[int(name[1:]) - 1].kill()
        periods += [said.get(timeout=DEADLINE_SECONDS) for _ in range(4)]
    assert len(set(periods)) == 7, periods


@pytest.mark.long
def test_the_notebook_prints_what_it_says(tmp_path: Path) -> None:
    """Each `print` has its output beside it."""
    notebook = EXAMPLES / "notebook.py"
    ended = subprocess.run(
        [sys.executable, str(notebook)],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        timeout=DEADLINE_SECONDS,
        check=False,
    )
    shown = re.findall(r"^ *print\(.*\)  # (.*)$", notebook.read_text(encoding="utf-8"), re.MULTILINE)
    assert (ended.returncode, ended.stdout.splitlines()) == (0, shown), ended.stderr
