"""The figures that the documents quote from the published benchmark run.

After replacing that run, `python -m tests.documents.figures` writes its figures into the pages.
"""

import re
from functools import cache, partial
from pathlib import Path
from statistics import mean

from raftkv_bench.results import read
from raftkv_bench.tables import marks, number
from raftkv_bench.workloads import continuous_backup, idle_syncobj, isolation, shared_connection, takeover, transactions
from raftkv_bench.workloads.large_dict import WRITES, SyncedDiskcacheFacts

ROOT = Path(__file__).resolve().parents[2]
FIGURE = r"(\d(?:[\d,.]*\d)?[*†]*)"
SYSTEMS = ("raftkv", "etcd", "Redis")
OUTAGE = "write outage, median"
BULLMQ = "BullMQ, concurrency 50"


class Quote:
    """A passage of a page, with `{}` in place of each of its `figures`. Line breaks do not matter."""

    def __init__(self, passage, *figures):
        self.passage = passage
        self.figures = tuple(one if isinstance(one, str) else rounded(one) for one in figures)
        self.pattern = re.compile(r"\s+".join(map(re.escape, passage.split())).replace(r"\{\}", FIGURE))

    def update(self, text):
        """Return `text` with the run's figures in this passage."""
        matches = list(self.pattern.finditer(text))
        assert len(matches) == 1, f"the page has this passage {len(matches)} times: {self.passage}"
        for group, figure in reversed(list(enumerate(self.figures, 1))):
            start, end = matches[0].span(group)
            text = text[:start] + figure + text[end:]
        return text


@cache
def figures_of(report):
    """Return the figures in a folder of the published run. The main report's folder is ""."""
    results = read(ROOT / "benchmarks/reference" / report / "results.json")
    return {(one.scenario, one.label, one.system): one for one in results.figures}


def median(report, scenario, label, system="raftkv"):
    return figures_of(report)[scenario, label, system].median


def marked(report, scenario, label, system="raftkv"):
    """Return a rate with the footnote marks that its report gives it."""
    figure = figures_of(report)[scenario, label, system]
    return rounded(figure.median) + marks(figure)


def rounded(value):
    """Return `value` with two significant digits, because a repeated run confirms no more."""
    value = float(f"{value:.2g}")
    return f"{value:#.2g}" if 0 < value < 10 else f"{value:,.0f}"


def millions(value):
    return rounded(value / 1e6)


def bullmq_slowdown():
    rate = partial(median, "queues", f"Job queues: {BULLMQ}")
    labels = [f"{BULLMQ}, leader, {backlog} jobs" for backlog in ("2,000", "20,000")]
    yield Quote("about {} times slower", str(round(mean(rate(label, "Redis") / rate(label) for label in labels))))


def headlines():
    for row, label in (
        ("SET/s, 1 client", "SET, 1 client"),
        ("SET/s, 64 clients", "SET, 64 clients"),
        ("linearizable GET/s, 64 clients", "GET, 64 clients"),
    ):
        rates = [figures_of("")["SET and GET", label, one] for one in SYSTEMS]
        yield Quote(f"| {row} |" + " {} |" * 3, *(rounded(rate.median) + marks(rate) for rate in rates))
    for row, scenario in (
        ("write outage, leader killed (median)", "Leader killed"),
        ("the same, leader's machine failed", "Leader frozen"),
    ):
        outages = [rounded(median("", scenario, OUTAGE, system)) for system in ("raftkv", "etcd")]
        yield Quote(f"| {row} |" + " {} ms | {} ms | no failover |", *outages)


def requests():
    for command in ("SET", "GET"):
        for clients in ("1 client", "64 clients", "1,000 clients"):
            yield request_row(f"{command} | 100 B | {clients.split()[0]}", "SET and GET", command, f", {clients}")
        yield request_row(f"{command}, pipelines of 32 | 100 B | 64", "Pipelined", f"{command}, 64 clients x 32")
    yield request_row("SET | 16 KiB | 8", "Value size", "SET, 8 clients", ", 16,384 bytes")
    yield request_row("SET | 1 MiB | 8", "Value size", "SET, 8 clients", ", 1,048,576 bytes")
    rate = partial(marked, "", "Mixed workload", "requests, 64 clients")
    latencies = [median("", "Mixed workload", f"{one}, 64 clients") for one in ("p50", "p99")]
    row = "| a mix of TTLs, hashes and sorted sets | | 64 | {} | {} ms, {} ms | | {} |"
    yield Quote(row, rate(), *latencies, rate("Redis"))
    rate = partial(marked, "", "Lua scripts", "counters, 64 clients")
    yield Quote("| a Lua script that rewrites five counters | | 64 | {} | | | {} |", rate(), rate("Redis"))
    cpu_time = partial(median, "", "CPU time per request", "CPU time of all servers, SET")
    yield Quote("a SET takes {} µs", cpu_time())
    yield Quote("In etcd it takes {} µs, and in Redis {} µs", cpu_time("etcd"), cpu_time("Redis"))
    factors = [one.median for one in figures_of("").values() if one.scenario == "Small operations on long strings"]
    yield Quote("up to about {} times the CPU time", f"{max(factors):.1f}")


def request_row(row, scenario, name, parameter=""):
    rate = partial(marked, "", scenario, name + parameter)
    latencies = [median("", scenario, f"{name}: {one}{parameter}") for one in ("p50", "p99")]
    if scenario == "Pipelined":
        return Quote(f"| {row} |" + " {} | {} ms, {} ms | | {} |", rate(), *latencies, rate("Redis"))
    return Quote(f"| {row} |" + " {} | {} ms, {} ms | {} | {} |", rate(), *latencies, rate("etcd"), rate("Redis"))


def shared_connections():
    rate = partial(median, "", shared_connection.COSTS)
    trips = partial(median, "", "Shared connection: round trips")
    for row, name in (
        ("80% GET and 20% SET", "50 handlers, 80% GET and 20% SET"),
        ("HSET and HGETALL", "50 handlers, HSET and HGETALL"),
        ("a script, GET and EXPIRE, in lockstep", "50 handlers in lockstep, a script, GET and EXPIRE"),
    ):
        leader, follower = f"{name}, leader", f"{name}, follower"
        rates = rate(leader), rate(follower), rate(leader, "Redis")
        yield Quote(f"| {row} |" + " {} | {} | {} | {}, {} |", *rates, trips(leader), trips(follower))


def job_queues():
    for rate in figures_of("queues").values():
        if rate.system == "raftkv" and rate.name.endswith(", leader"):
            value = partial(median, "queues", rate.scenario)
            row = f"| {rate.name.removesuffix(', leader')} | {rate.at:,.0f} |" + " {} | {} | {} | {} µs | {} µs |"
            rates = rate.median, value(rate.label.replace("leader", "follower")), value(rate.label, "Redis")
            cpu_time = rate.label.replace("leader", "leader: CPU time of all servers")
            yield Quote(row, *rates, value(cpu_time), value(cpu_time, "Redis"))


def failover():
    for row, scenario in (
        ("stopped with SIGTERM", "Leader stopped"),
        ("killed", "Leader killed"),
        ("frozen, as after a machine failure", "Leader frozen"),
    ):
        outage = partial(median, "", scenario, OUTAGE)
        yield Quote(f"| the leader is {row} |" + " {} ms |" * 2, outage(), outage("etcd"))
    frozen = partial(median, "", "Leader frozen", OUTAGE)
    yield Quote("costs raftkv {} ms and etcd {} ms", frozen("raftkv, timeout 300 ms"), frozen("etcd, timeout 300 ms"))


def growth():
    sizes = "10,000 keys", "1,000,000 keys", "10,000,000 keys"
    for row, name, cell in (
        ("peak memory of a node", "peak server memory", " {} MB |"),
        ("disk of a node, with its history", "disk of the largest server", " {} MB |"),
        ("restart after a crash, median of three", "restart", " {} s |"),
    ):
        yield Quote(f"| {row} |" + cell * 3, *(median("growth", "Growth", f"{name}, {size}") for size in sizes))
    slowest = max(max(figures_of("growth")["Growth", f"restart, {size}", "raftkv"].values) for size in sizes)
    yield Quote("those restarts takes about {} s", f"{slowest:.0f}")


def sharding():
    writes = partial(median, "sharding", "Sharding: writes")
    yield Quote("the rate of SET {} times", writes("two groups relative to one, with a core each"))
    yield Quote("| one, on one core | 64 | {} |", writes("SET, one group on one core"))
    yield Quote("| two, with a core each | 128 | {} |", writes("SET, two groups with a core each"))
    yield Quote("| one, on both cores | 128 | {} |", writes("SET, one group on both cores"))
    yield Quote("| four, on both cores | 256 | {} |", writes("SET, four groups on two cores"))
    split = partial(median, "sharding", "Sharding: a split")
    yield Quote("for {} ms with 10,000 keys", split("pause of writes, 10,000 keys"))
    yield Quote("for {} ms with a million", split("pause of writes, 1,000,000 keys"))
    yield Quote("each other's keys after {} s", split("split and sweep, 1,000,000 keys"))


def backup():
    loss = partial(median, "backup", continuous_backup.LOSS)
    row = "| writes lost when all nodes fail, median and worst of 20 runs | the last {} s and {} s |"
    yield Quote(row, loss("writes lost, median"), loss(continuous_backup.WORST_LOSS))
    for row, destination in (("a directory", "directory"), ("S3", "S3")):
        ratio = median("backup", continuous_backup.COST, continuous_backup.cost_label(destination))
        yield Quote(f"| CPU time per write with uploads to {row} |" + " {} times that without a backup |", ratio)
    restore = partial(median, "backup", continuous_backup.RESTORE)
    for count in ("3,600", "36,000"):
        costs = restore(f"{count} pieces: restore"), restore(f"{count} pieces: peak memory")
        yield Quote(f"| restore of 100,000 keys and {count} segments; peak memory |" + " {} s; {} MB |", *costs)


def without_a_disk():
    value = partial(median, "without-a-disk")
    yield Quote("| median write | {} ms |", value(takeover.WRITES, takeover.MEDIAN_WRITE))
    row = "| writes a second with 64 writers | {} times one writer's |"
    yield Quote(row, value(takeover.WRITES, takeover.WRITERS_RATIO))
    pause = partial(value, takeover.PAUSE)
    yield Quote("| pause of a deploy after 25 runs, with 10,000 keys | {} s |", pause(takeover.MEDIAN_PAUSE))
    yield Quote("| the same with 100,000 keys | {} s |", pause(f"{takeover.MEDIAN_PAUSE} at ten times the keys"))
    writes = [number(value(takeover.DEPLOYS, label)) for label in (takeover.LOST, "acknowledged writes")]
    yield Quote("| acknowledged writes lost in 100 deploys | {} of {} |", *writes)


def dict_writes():
    def embedded(label):
        systems = "raftkv", "PySyncObj", "PySyncObj, batches every 5 ms", "PySyncObj without batches"
        return [median("", "Embedded dict", label, system) for system in systems]

    yield Quote("| median time of one write |" + " {} ms |" * 4, *embedded("sequential writes, p50"))
    yield Quote("| writes/s, 1,000 at a time |" + " {} |" * 4, *embedded("writes, 1,000 outstanding"))


def single_writes():
    rate = partial(median, "dict-writes", WRITES)
    for row, system in (
        ("raftkv, one node | yes", "raftkv"),
        ("diskcache, `synchronous=FULL` | yes", SyncedDiskcacheFacts.name),
        ("diskcache, defaults | no", "diskcache"),
        ("PySyncObj, 5 ms batches | no", "PySyncObj"),
    ):
        yield Quote(
            f"| {row} |" + " {} |" * 2, rate("writes", system), rate("writes beside a CPU-bound thread", system)
        )


def large_dict():
    value = partial(median, "dict", "Large dict")
    systems = "raftkv", "PySyncObj", "diskcache"

    def compared(label):
        return [value(label, system) for system in systems]

    yield Quote("| first of a million keys | {} ms | {} ms | {} ms |", *compared("first key, all items"))
    yield Quote("| the same, with `scan()` | {} ms | | |", value("first item of scan(), all items"))
    costs = "", ": memory above idle"
    loops = [value(f"loop over items(){cost}", system) for system in systems for cost in costs]
    yield Quote("| loop over a million items; extra memory |" + " {} s; {} MB |" * 3, *loops)
    yield Quote("| the same, with `scan()` | {} s; {} MB | | |", *(value(f"loop over scan(){cost}") for cost in costs))


def local_reads():
    rate = partial(median, "dict", "Local reads", "first reads, 20,000 keys")
    yield Quote("| first reads of 20,000 keys | {} | {} million |", rate(), millions(rate("PySyncObj")))
    for row, label in (
        ("repeated reads of 1,000 keys", "repeated reads, 1,000 keys"),
        ("repeated reads of 20,000 keys", "repeated reads, 20,000 keys"),
        ("repeated reads of 5,000 documents", "repeated reads of documents, 5,000 keys"),
    ):
        rate = partial(median, "dict", "Local reads", label)
        yield Quote(f"| {row} |" + " {} million |" * 2, millions(rate()), millions(rate("PySyncObj")))


def idle_syncobjs():
    shares = [median("idle-syncobj", idle_syncobj.TITLE, label) for label in (idle_syncobj.OURS, idle_syncobj.THEIRS)]
    yield Quote("together use {}% of a core, and {}% on PySyncObj", *shares)


def dict_transactions():
    def cost(name):
        return median("dict", transactions.COSTS, transactions.label(name, 10_000, "CPU time"))

    yield Quote("one item takes {} times the CPU time", cost(transactions.ONE_ITEM))
    yield Quote("a list, and takes {} times the CPU time", cost(transactions.TRANSFER))
    rate = partial(median, "dict", transactions.RATES)
    orders = "orders on one counter, 16 threads"
    systems = "raftkv", "diskcache", SyncedDiskcacheFacts.name
    for label in ("transfers, 8 threads", orders):
        yield Quote(f"| {label} |" + " {} |" * 3, *(rate(label, system) for system in systems))
    yield Quote("only {} times for 100 commits", number(100 * rate(f"{orders}: runs per commit")))


def files_and_coordination():
    file = partial(median, "fs", "Large file")
    yield Quote("| a file of 1 GiB, written and read | {} and {} MiB/s | |", file("write"), file("read"))
    locks = partial(median, "coordination", "Lock handoffs")
    handoffs = [locks(f"handoffs, {count} clients", system) for system in ("raftkv", "etcd") for count in (8, 64)]
    yield Quote("| lock handoffs/s, 8 and 64 clients | {} and {} | etcd: {} and {} |", *handoffs)
    watch = partial(median, "coordination", "Watch delivery", "100 watchers at the leader: p99")
    yield Quote("| watch delivery p99, 100 watchers at the leader | {} ms | etcd: {} ms |", watch(), watch("etcd"))
    tasks = partial(median, "coordination", "Empty tasks")
    completed = [tasks("completed, 4 workers", system) for system in ("raftkv", "Celery", "RQ", "RQ without fork")]
    yield Quote("| empty tasks completed/s, 4 workers | {} | Celery: {}; RQ: {}, or {} without fork |", *completed)
    enqueued = [tasks("enqueued by one producer", system) for system in ("raftkv", "Celery", "RQ")]
    yield Quote("| tasks enqueued/s by one sequential producer | {} | Celery: {}; RQ: {} |", *enqueued)


def heavy_load():
    def beside(neighbour):
        return median("", isolation.TITLE, f"{neighbour}: p99")

    def overloaded(request, name):
        return [median("", "Overload", f"{request}, {load} times capacity: {name}") for load in (0.5, 3, 6)]

    row = "| ordinary clients' p99 beside 2,000 pipelining writers | {} ms | alone: {} ms |"
    yield Quote(row, beside("2,000 clients pipelining 50 writes"), beside("no neighbour"))
    row = "| the same, beside 500 writers of 1 MiB | {} ms | |"
    yield Quote(row, beside("500 clients writing 1 MiB (twice the in-flight limit)"))
    sets, msets = partial(overloaded, "SET of 1 MiB"), partial(overloaded, "MSET of 1,000 keys")
    p99, memory = "ordinary clients, p99", "peak node memory"
    row = "| the same, beside SETs of 1 MiB at 0.5 to 6 times the capacity | {} to {} ms |"
    row += " those SETs: a median of up to {} s |"
    yield Quote(row, min(sets(p99)), max(sets(p99)), max(sets("completed, p50")) / 1000)
    row = "| the same, beside MSETs of 1,000 keys at those loads | {} to {} ms | |"
    yield Quote(row, min(msets(p99)), max(msets(p99)))
    yield Quote("| a node's peak memory in these overloads | {} MB | |", max(sets(memory) + msets(memory)))


PAGES = {
    "README.md": (headlines, bullmq_slowdown),
    "docs/performance.md": (
        bullmq_slowdown,
        requests,
        shared_connections,
        job_queues,
        failover,
        growth,
        sharding,
        backup,
        without_a_disk,
        dict_writes,
        single_writes,
        large_dict,
        local_reads,
        idle_syncobjs,
        dict_transactions,
        files_and_coordination,
        heavy_load,
    ),
}


def quotes(page):
    return [quote for section in PAGES[page] for quote in section()]


def updated(page):
    """Return the text of `page` with the figures of the published run."""
    text = (ROOT / page).read_text(encoding="utf-8")
    for quote in quotes(page):
        text = quote.update(text)
    return text


if __name__ == "__main__":
    for name in PAGES:
        (ROOT / name).write_text(updated(name), encoding="utf-8")
