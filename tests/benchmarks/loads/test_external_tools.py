"""Tests for running external load generators: parsing their output and choosing request counts."""

import shutil
import sys
import zlib

import pytest

from raftkv_bench.loads import redis_benchmark as tool
from raftkv_bench.loads.closed_loop import Load, Measured, Output, run_tool, timed
from raftkv_bench.loads.etcd_tools import parse_benchmark, parse_check_perf
from raftkv_bench.loads.redis_benchmark import parse, redis_benchmark
from raftkv_bench.polling import BenchmarkFailed

REDIS = """\
"test","rps","avg_latency_ms","min_latency_ms","p50_latency_ms","p95_latency_ms","p99_latency_ms","max_latency_ms"
"SET","1215.95","6.501","0.504","7.823","8.151","11.919","15.927"
"""
ETCD = """
Summary:
  Total:	1.8152 secs.
  Requests/sec:	1652.7076

Latency distribution:
  10% in 0.0013 secs.
  50% in 0.0043 secs.
  99% in 0.0120 secs.
  99.9% in 0.0149 secs.
"""


def test_redis_benchmark_is_read() -> None:
    """Throughput and latencies come from the CSV row."""
    assert parse(Output(REDIS, 0.0, 1.0), 1_000) == Measured(1215.95, 7.823, 11.919, 0.0)


def test_connection_time_does_not_hide_a_saturated_redis_benchmark() -> None:
    """The tool slept for half of its running time and was saturated for the rest."""
    assert parse(Output(REDIS, 0.48, 2 * 1_000 / 1215.95), 1_000).client_cores == pytest.approx(0.96)


def test_large_values_are_incompressible_and_have_no_zero(monkeypatch: pytest.MonkeyPatch) -> None:
    """The tool takes them from its input, and would cut them short at a zero."""
    inputs = []

    def run(command: list[str], accepted: object = (), stdin: bytes = b"") -> Output:
        inputs.extend([stdin] * ("-x" in command))
        return Output("\n -x  Read last argument" if "--help" in command else REDIS, 0.0, 1.0)

    monkeypatch.setattr(shutil, "which", str)
    monkeypatch.setattr(tool, "run_tool", run)
    redis_benchmark(1, Load("SET", 1, 0.01, value_bytes=16 << 10))
    (value,) = set(inputs)
    assert len(zlib.compress(value)) >= len(value) == 16 << 10
    assert 0 not in value


def test_etcds_benchmark_is_read() -> None:
    """Seconds are converted to milliseconds."""
    measured = parse_benchmark(ETCD, 0.5)
    assert measured.per_second == 1652.7076
    assert [measured.p50_ms, measured.p99_ms] == pytest.approx([4.3, 12.0])


def test_all_digits_of_etcds_benchmark_are_read() -> None:
    """With --precise, short times are printed with an exponent."""
    assert parse_benchmark(ETCD.replace("0.0043 secs", "9.5e-05 secs"), 0.5).p50_ms == pytest.approx(0.095)


def test_the_newest_benchmark_of_etcd_is_read() -> None:
    """Newer versions print latencies in milliseconds."""
    measured = parse_benchmark(ETCD.replace("0.0043 secs", "4.312 ms").replace("0.0120 secs", "12.000 ms"), 0.5)
    assert [measured.p50_ms, measured.p99_ms] == [4.312, 12.0]


@pytest.mark.parametrize(
    ("line", "rate"), [("PASS: Throughput is 150 writes/s", 150.0), ("FAIL: Throughput too low: 3543 writes/s", 3543.0)]
)
def test_check_perf_is_read_whether_it_passes_or_not(line: str, rate: float) -> None:
    """A rate that fails etcd's check is still a result."""
    assert parse_check_perf(f" 60 / 60  100.00% 1m0s\n{line}\nPASS: Slowest request took 0.048168s\n") == rate


def test_output_without_a_result_is_no_figure() -> None:
    """Truncated output and failed requests abort the measurement."""
    with pytest.raises(BenchmarkFailed, match="no result"):
        parse(Output(REDIS.splitlines()[0], 0.5, 1.0), 1_000)
    with pytest.raises(BenchmarkFailed, match="no result"):
        parse_benchmark(ETCD + "\nError distribution:\n  [3]	etcdserver: request timed out\n", 0.5)
    with pytest.raises(BenchmarkFailed, match="no result"):
        parse_check_perf(
            "FAIL: too many errors\nFAIL: ERROR(etcdserver: too many requests) -> 9\n"
            "FAIL: Throughput too low: 3 writes/s\n"
        )


@pytest.mark.parametrize("rate", [50.0, 400.0, 90_000.0])
def test_a_run_has_as_many_requests_as_fill_its_time(rate: float) -> None:
    """Warm-up runs grow until they can be timed, and only the last run is reported."""
    counts: list[int] = []

    def run(count: int) -> Measured:
        counts.append(count)
        return Measured(float("inf") if count / rate < 0.002 else rate, 1.0, 1.0, 0.1)

    assert timed(Load("SET", 1, 2.0), run).per_second == rate
    assert counts[-1] == max(100, int(2 * rate))
    assert counts == sorted(counts)


def test_a_warm_up_is_not_repeated_for_a_few_requests_more() -> None:
    """Rates always vary a little, and each repetition pays for connecting the clients."""
    counts: list[int] = []

    def run(count: int) -> Measured:
        counts.append(count)
        return Measured(1_000.0 + 10 * len(counts), 1.0, 1.0, 0.1)

    assert timed(Load("SET", 1, 2.0), run).requests == sum(counts)
    assert counts == [100, 505, 2_040]


def test_slow_handshakes_are_not_taken_for_a_low_rate() -> None:
    """Connecting takes as long as the warm-up should, so a short run would never grow."""

    def run(count: int) -> Measured:
        return Measured(count / (0.3 + count / 8_000), 1.0, 1.0, 0.1)

    assert timed(Load("SET", 64, 1.0), run, 300).per_second > 7_000


@pytest.mark.long
def test_the_cpu_use_of_a_tool_is_reported() -> None:
    """A CPU-bound tool uses about one core, or less on a busy machine."""
    output = run_tool([sys.executable, "-c", "print(sum(range(5_000_000)))"])
    assert output.text.strip() == "12499997500000"
    assert 0.05 < output.cores < 2


def test_a_tool_that_fails_says_why() -> None:
    """The error includes the exit code and the end of the output."""
    with pytest.raises(BenchmarkFailed, match=r"code 3: no such server"):
        run_tool([sys.executable, "-c", "import sys; print('no such server', file=sys.stderr); sys.exit(3)"])
