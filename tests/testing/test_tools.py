"""A test cluster beside the tools with which applications replace clocks, pauses and files."""

import asyncio
import datetime
import subprocess
import sys
import time
from dataclasses import make_dataclass
from unittest import mock

import pandas
import pytest
import time_machine
from freezegun import freeze_time
from pyfakefs.fake_filesystem_unittest import Patcher

import raftkv
from raftkv.testing import Cluster
from tests.waiting import DEADLINE_SECONDS

pytestmark = pytest.mark.long

UTC = datetime.UTC

FIRST_USED_IN_A_FREEZE = """
import datetime, sys, freezegun
with freezegun.freeze_time("2030-01-01", ignore=["raftkv"], real_asyncio=True):
    import raftkv.testing, raftkv.fs, raftkv.tls.authority
    with raftkv.testing.Cluster(1) as cluster:
        raftkv.Machine, raftkv.ReplicatedDict
        tasks = raftkv.Tasks(cluster.client)
        tasks.task(name="nothing")(lambda: None).enqueue()
        cluster.run_tasks(tasks)
fakes = freezegun.api.FakeDate, freezegun.api.FakeDatetime
for name, module in [*sys.modules.items()]:
    if name.startswith("raftkv") and any(value is fake for value in vars(module).values() for fake in fakes):
        print(name)
"""


def frozen():
    return freeze_time("2030-01-01 12:00", ignore=["raftkv"], real_asyncio=True)


@pytest.mark.parametrize("declared_in_the_freeze", [False, True])
def test_the_dates_of_freezegun_are_stored_and_passed_as_real_ones(cluster, tasks, declared_in_the_freeze):
    def declare():
        fields = [("aware", datetime.datetime), ("naive", datetime.datetime | None), ("day", datetime.date)]
        record = make_dataclass("Record", fields)

        @tasks.task
        def echo(value: record) -> record:
            return value

        return record, echo

    declared = None if declared_in_the_freeze else declare()
    with frozen():
        record, echo = declared or declare()
        zone = datetime.timezone(datetime.timedelta(hours=2))
        value = record(datetime.datetime.now(zone), datetime.datetime.now(), datetime.date.today())
        items = raftkv.ReplicatedDict(cluster.client, "items", values=record)
        items[value.day] = value
        handle = echo.enqueue(value)
        cluster.run_tasks(tasks)
    for found in (items[datetime.date(2030, 1, 1)], handle.result(DEADLINE_SECONDS)):
        assert (found, found.aware.utcoffset()) == (value, zone.utcoffset(None))
        assert [*map(type, vars(found).values())] == [datetime.datetime, datetime.datetime, datetime.date]


def test_a_machine_takes_the_dates_of_freezegun(cluster):
    class Diary(raftkv.Machine):
        @raftkv.command
        def note(self, day: datetime.date) -> int:
            return day.year

    with Diary.replicated(cluster.client, "diary") as diary, frozen():
        assert diary.note(datetime.date.today()) == 2030


def test_a_timestamp_of_pandas_is_an_argument_unless_it_would_lose_nanoseconds(cluster, tasks):
    @tasks.task
    def echo(when: datetime.datetime) -> datetime.datetime:
        return when

    handle = echo.enqueue(pandas.Timestamp("2030-01-01 12:00:00.000001"))
    for lossy in (pandas.Timestamp("2030-01-01 12:00:00.000000001"), pandas.NaT):
        with pytest.raises(raftkv.InvalidArguments):
            echo.enqueue(lossy)
    cluster.run_tasks(tasks)
    assert handle.result() == datetime.datetime(2030, 1, 1, 12, 0, 0, 1)


def test_a_freeze_leaves_nothing_in_the_modules_that_were_imported_during_it():
    command = [sys.executable, "-c", FIRST_USED_IN_A_FREEZE]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_SECONDS, check=False)
    assert (ended.returncode, ended.stdout) == (0, ""), ended.stderr


def test_a_frozen_monotonic_clock_is_refused(cluster):
    with mock.patch("time.monotonic", return_value=time.monotonic()), pytest.raises(raftkv.InvalidRequest):
        cluster.advance(1)


@pytest.mark.parametrize("tick", [False, True])
def test_time_machine_gives_a_cluster_a_fixed_date(own_logging, tick):
    with time_machine.travel(datetime.datetime(2020, 2, 28, 12, tzinfo=UTC), tick=tick), Cluster(1) as cluster:
        tasks = raftkv.Tasks(cluster.client)

        @tasks.task
        def today(job: raftkv.Job) -> datetime.date:
            return job.now.date()

        handle = today.options(delay=86_400).enqueue()
        cluster.run_tasks(tasks, over=90_000)
        assert handle.result() == datetime.date(2020, 2, 29)


def test_mocks_of_sleep_record_only_the_pauses_of_tasks(own_logging):
    with mock.patch("time.sleep") as blocking, mock.patch("asyncio.sleep") as awaited, Cluster(1) as cluster:
        tasks = raftkv.Tasks(cluster.client)

        @tasks.task
        async def pause() -> None:
            await asyncio.to_thread(blocking, 5)
            await awaited(10)

        pause.options(delay=60).enqueue()
        cluster.run_tasks(tasks, over=120)
    assert (blocking.call_args_list, awaited.call_args_list) == ([mock.call(5)], [mock.call(10)])


def test_a_node_serves_while_open_is_mocked(cluster):
    with mock.patch("builtins.open", mock.mock_open(read_data="item,price\n")):
        assert cluster.client.set("colour", "blue")
        assert b"used_memory_rss" in cluster.client.info()


def test_a_cluster_exits_quietly_after_it_has_run_tasks():
    program = "import raftkv.testing as t, raftkv; c = t.Cluster(1).start(); c.run_tasks(raftkv.Tasks(c.client))"
    ended = subprocess.run([sys.executable, "-c", program], capture_output=True, timeout=DEADLINE_SECONDS, check=False)
    assert (ended.returncode, ended.stderr) == (0, b"")


def test_a_node_serves_beside_pyfakefs_if_that_skips_raftkv(cluster):
    with Patcher(additional_skip_names=[name for name in sys.modules if name.startswith("raftkv")]):
        assert cluster.client.set("colour", "blue")


def test_pyfakefs_is_named_if_it_hides_the_files_of_a_node(cluster):
    with Patcher():
        with pytest.raises(raftkv.InvalidRequest, match="pyfakefs"):
            Cluster(1).start()
        with pytest.raises(raftkv.RaftkvError, match="pyfakefs"):
            cluster.client.within(2).set("colour", "blue")
