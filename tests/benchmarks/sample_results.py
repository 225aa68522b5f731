"""Sample results of a benchmark."""

from raftkv_bench.histogram import encoded
from raftkv_bench.results import Machine, Recorder, Results, SystemFacts


def results(*rates: float, redis: float = 100.0, ms: float = 1.0) -> Results:
    """Return results for 1 and 8 clients: raftkv with one round per rate and latency `ms`, and Redis with one round."""
    machine = Machine("Linux", "a processor", 2, 8.0, "3.11", "/tmp")
    made = Results(
        suite="quick",
        began="2026-01-02T03:04:05+00:00",
        machine=machine,
        systems=[SystemFacts("raftkv", "1", "durable")],
    )
    made.fsync_ms.append(0.2)
    for system, values in (("raftkv", rates), ("Redis", (redis,))):
        recorder = Recorder(made, "SET and GET", system, lambda _: None)
        for value in values:
            for clients in (1, 8):
                recorder.figure(
                    "SET", value * clients, "/s", clients, "clients", client_cores=0.95 if system == "Redis" else 0.1
                )
                recorder.figure("SET: p50", 1.0 if system == "Redis" else ms, "ms", clients, "clients")
            recorder.latencies("SET", encoded([0.001, 0.002]))
        recorder.point("writes", "seconds", "writes/s", 0.0, 1.0)
    return made
