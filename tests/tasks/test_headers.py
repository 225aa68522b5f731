"""`Tasks.on_enqueue` and `Job.headers`, through each way in which a call is made or made again."""

import asyncio
import contextvars
import runpy
from dataclasses import dataclass
from decimal import Decimal
from enum import StrEnum

import msgspec
import pytest
from opentelemetry import baggage, context, trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

import raftkv
from raftkv.tasks.signature import MAX_HEADERS_BYTES, MAX_PAYLOAD_BYTES, Signature
from raftkv.testing import Cluster
from tests.tasks.recipes import recipe
from tests.waiting import DEADLINE_SECONDS

long = pytest.mark.long
REQUEST = contextvars.ContextVar("request", default="none")


@pytest.fixture(scope="module")
def cluster():
    with Cluster(1) as cluster:
        yield cluster


@pytest.fixture
def tasks(cluster, request):
    return raftkv.Tasks(cluster.client, queue=request.node.name)


def echo_headers(job: raftkv.Job, value=None) -> dict[str, str]:
    return job.headers


@pytest.fixture
def echo(tasks):
    """A task that is defined before its application's hooks."""
    return tasks.task(echo_headers)


def send_request(headers):
    headers["request"] = REQUEST.get()


def restore_request(job):
    with REQUEST.set(job.headers["request"]):
        yield


def test_every_way_to_enqueue_carries_the_callers_context(cluster, tasks, echo):
    tasks.on_enqueue(send_request)
    pipeline, handles = cluster.client.pipeline(), {}

    def enqueue(way, **options):
        with REQUEST.set(way):
            handles[way] = echo.options(**options).enqueue()

    enqueue("plain")
    enqueue("child", after=[handles["plain"]], limit=1)
    enqueue("pipeline", transaction=pipeline)
    pipeline.execute()
    cluster.client.transact(lambda t: enqueue("transaction", transaction=t))
    cluster.run_tasks(tasks)
    assert {way: each.result() for way, each in handles.items()} == {way: {"request": way} for way in handles}


def test_concurrent_coroutines_send_their_own_headers(cluster):
    async def main():
        async with raftkv.connect_async(cluster.url) as client:
            tasks = raftkv.aio.Tasks(client, queue="asyncio")
            echo = tasks.task(echo_headers)
            tasks.on_enqueue(send_request)

            async def handle_request(name):
                REQUEST.set(name)
                return await echo.enqueue()

            handles = await asyncio.gather(*map(handle_request, "ab"))
            await cluster.run_tasks_async(tasks)
            return [await each.result() for each in handles]

    assert asyncio.run(main()) == [{"request": "a"}, {"request": "b"}]


@long
def test_retries_keep_the_stored_headers_and_follow_ups_get_those_of_their_hooks(cluster, tasks, echo):
    tasks.on_enqueue(send_request)
    tasks.around_attempt(restore_request)
    seen = []

    @tasks.task(retries=1, backoff=0)
    async def flaky(job: raftkv.Job) -> list[str]:
        seen.append(job.headers.pop("request"))
        if job.attempt < 3:
            raise OSError
        return [echo.options(immediate=immediate).enqueue().id for immediate in (False, True)]

    with REQUEST.set("user"):
        handle = flaky.enqueue()
    cluster.run_tasks(tasks, check=False)
    with REQUEST.set("operator"):
        assert handle.retry()
        cluster.run_tasks(tasks, crash=True)
    assert seen == ["user"] * 4
    assert [tasks.get(each).result() for each in handle.result()] == [{"request": "user"}] * 2


def test_headers_change_neither_deduplication_nor_the_shown_arguments(cluster, tasks, echo):
    tasks.on_enqueue(send_request)
    for name in ("first", "second"):
        with REQUEST.set(name):
            handle = echo.options(id="once").enqueue(Decimal("1.5"))
    cluster.run_tasks(tasks)
    assert (handle.created, handle.result()) == (False, {"request": "first"})
    assert handle.info().arguments == {"value": Decimal("1.5")}


@long
def test_schedules_run_no_hook():
    with Cluster(1) as cluster:
        tasks = raftkv.Tasks(cluster.client)
        echo = tasks.task(echo_headers)
        tasks.on_enqueue(lambda headers: pytest.fail("the hook has run"))
        tasks.cron("0 3 * * *", echo)
        tasks.schedule("stored", "0 4 * * *", echo)
        ran = cluster.run_tasks(tasks, over=86_400)
        assert [tasks.get(each.id).result() for each in ran if each.name == echo.name] == [{}, {}]


def test_a_call_without_headers_is_stored_as_its_arguments_alone(cluster, tasks, echo):
    tasks.on_enqueue(lambda headers: None)
    assert cluster.client.execute("RAFTKV.TASK.SHOW", echo.enqueue(1).id)[b"arguments"] == b"\x81\xa5value\x01"


def test_hooks_share_one_dict_in_order_and_may_use_any_kind_of_str(cluster, tasks, echo):
    class Markup(str):
        __slots__ = ()

    class Tier(StrEnum):
        GOLD = "gold"

    tasks.on_enqueue(lambda headers: headers.update({Tier.GOLD: Markup("é"), "value": "!"}))
    tasks.on_enqueue(lambda headers: headers.update(names=" ".join(headers)))
    handle = echo.enqueue()
    cluster.run_tasks(tasks)
    assert handle.result() == {"gold": "é", "value": "!", "names": "gold value"}


@pytest.mark.parametrize(
    "bad",
    [{"a": 1}, {"a": None}, {"a": b"x"}, {1: "x"}, {"a": "\ud800"}, {"a": "é" * (MAX_HEADERS_BYTES // 2)}],
    ids=["int", "None", "bytes", "name", "surrogate", "size"],
)
def test_invalid_headers_are_refused_and_nothing_is_sent(tasks, echo, bad):
    tasks.on_enqueue(lambda headers: headers.update(bad))
    with pytest.raises(raftkv.InvalidArguments, match="header"):
        echo.enqueue()
    assert tasks.list(queue=tasks.queue) == []


def test_the_largest_headers_fit_and_count_towards_the_arguments():
    signature, largest = Signature("echo", echo_headers), {"a": "x" * (MAX_HEADERS_BYTES - 1)}
    assert signature.decode_headers(signature.encode_arguments([], {}, largest)) == largest
    with pytest.raises(raftkv.InvalidArguments, match="arguments and headers"):
        signature.encode_arguments([bytes(MAX_PAYLOAD_BYTES - 100)], {}, largest)


def test_a_call_with_headers_still_waits_for_a_worker_that_knows_every_field():
    @dataclass
    class Old:
        a: int

    @dataclass
    class New(Old):
        b: int

    def old(value: Old): ...
    def new(value: New): ...

    payload = Signature("task", new).encode_arguments([New(1, 2)], {}, {"a": "b"})
    assert Signature("task", new).decode_arguments(payload) == ((New(1, 2),), {})
    assert Signature("task", new).decode_headers(payload) == {"a": "b"}
    with pytest.raises(raftkv.InvalidArguments, match="no field"):
        Signature("task", old).decode_arguments(payload)


def test_a_hook_that_raises_fails_the_enqueue_and_the_attempt_that_calls_it(cluster, tasks, echo):
    parent = tasks.task(name="parent")(lambda: echo.enqueue().id).enqueue()
    tasks.on_enqueue(lambda headers: 1 / 0)
    with pytest.raises(ZeroDivisionError):
        echo.enqueue()
    assert [type(each.error) for each in cluster.run_tasks(tasks, check=False)] == [ZeroDivisionError]
    assert [each.id for each in tasks.list(queue=tasks.queue)] == [parent.id]


def test_a_hook_whose_body_would_never_run_is_refused(tasks):
    async def coroutine(headers): ...

    for hook in (coroutine, restore_request, "text"):
        with pytest.raises(raftkv.InvalidSettings):
            tasks.on_enqueue(hook)


def test_a_call_with_invalid_stored_headers_is_not_started(cluster, tasks, echo):
    payload = msgspec.msgpack.encode({"@headers": {"a": 1}})
    cluster.client.execute("RAFTKV.TASK.ENQUEUE", "foreign", tasks.queue, echo.name, payload)
    assert [each.outcome for each in cluster.run_tasks(tasks, check=False)] == ["postponed"]


def test_a_job_with_headers_is_hashable_and_does_not_print_them():
    job = raftkv.Job(headers={"token": "secret"})
    assert job in {job}
    assert "secret" not in repr(job)


@long
def test_the_guides_recipe_puts_every_attempt_into_the_trace_of_its_request(tasks, monkeypatch, tmp_path):
    """One thread runs all attempts, so a context that outlasted its attempt would reach the last call."""
    exporter, provider = InMemorySpanExporter(), TracerProvider(shutdown_on_exit=False)
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    monkeypatch.setattr(trace, "get_tracer_provider", lambda: provider)
    (tmp_path / "tracing.py").write_text(recipe("def trace_attempt"))
    runpy.run_path(str(tmp_path / "tracing.py"), {"raftkv": raftkv, "tasks": tasks})

    @tasks.task(retries=1, backoff=0)
    def charge(job: raftkv.Job) -> str:
        if job.attempt == 1:
            raise OSError
        return notify.enqueue().id

    @tasks.task
    async def notify():
        return baggage.get_baggage("tenant")

    def handle_request():
        context.attach(baggage.set_baggage("tenant", "shop"))
        with provider.get_tracer("web").start_as_current_span("request"):
            return charge.enqueue()

    with tasks.worker(concurrency=1):
        handle = contextvars.copy_context().run(handle_request)
        assert tasks.get(handle.result(DEADLINE_SECONDS)).result(DEADLINE_SECONDS) == "shop"
        assert notify.enqueue().result(DEADLINE_SECONDS) is None
    request, failed, retried, follow_up, unrelated = sorted(exporter.get_finished_spans(), key=lambda s: s.start_time)
    parents = [(each.parent.trace_id, each.parent.span_id) for each in (failed, retried, follow_up)]
    assert parents == [(request.context.trace_id, each.context.span_id) for each in (request, request, retried)]
    assert (failed.status.is_ok, retried.status.is_ok, unrelated.parent) == (False, True, None)
