"""Every task command against a task in every state, and random sequences of commands.

The tables give the reply and the next state, as docs/reference/raftkv-commands.md has them. `task_world` checks all
other consequences. Each command is applied to a snapshot. After an operator's, that runs until no task is left.
"""

import random

import pytest

from raftkv.kv.commands.table import SPECS
from raftkv.kv.coordination import expiry
from raftkv.kv.replies import NO_ARRAY, OK
from raftkv.kv.versions import MACHINE_VERSION
from tests.kv.coordination import task_model
from tests.kv.coordination.steps import claim
from tests.kv.coordination.task_model import CONFLICT, FAILING_WRITE, GOOD_WRITE, INVALID_WRITE, known
from tests.kv.coordination.task_world import EVERYTHING, World
from tests.kv.driver import Driver

CLAIM = "CLAIM 1 1 1 q f"
CRASH = [CLAIM, "FAIL t {fence} killed CRASHED"]
GATE = "ENQUEUE gate r g x KEEP 1000"

SITUATIONS = {
    # name: the state, the options of the task `t`, and what has happened. A number is a wait in milliseconds.
    "delayed": ("scheduled", "DELAY 300", ["t"]),
    "timed": ("scheduled", "AT {soon}", ["t"]),
    "backing off": ("scheduled", "", ["t", CLAIM, "FAIL t {fence} error"]),
    "postponed": ("scheduled", "", ["t", CLAIM, "POSTPONE t {fence} reason"]),
    "blocked": ("scheduled", 'AFTER ["gate"]', [GATE, "t"]),
    "blocked again": (
        "scheduled",
        'AFTER ["gate","other"]',
        [GATE, "ENQUEUE other r g x KEEP 1000", "t", "CANCEL gate", 1, "RETRY gate", 1],
    ),
    "backing off past a parent": (
        "scheduled",
        'AFTER ["gate"] EVENIFFAILED',
        [GATE, "CANCEL gate", "t", CLAIM, "FAIL t {fence} error", "RETRY gate", 1, "CANCEL gate", 1],
    ),
    "queued": ("queued", "", ["t"]),
    "interrupted": ("queued", "", ["t", *CRASH]),
    "retried": ("queued", "", ["t", CLAIM, "CANCEL t", "RETRY t"]),
    "without a slot": (
        "queued",
        "LIMIT 1 KEY k SCOPE q",
        [f"{GATE} LIMIT 1 KEY k SCOPE q", "CLAIM 2 1 1 r g", "t"],
    ),
    "displaced": (
        "queued",
        "LIMIT 1 KEY k SCOPE q",
        ["t", f"{GATE} LIMIT 1 KEY k SCOPE q", "ENQUEUE urgent r g x KEEP 1000 LIMIT 1 KEY k SCOPE q PRIORITY 1"],
    ),
    "running": ("running", "", ["t", CLAIM, "RELEASE t {fence}", 400, CLAIM, 10]),
    "last attempt": ("running", "RETRIES 0", ["t", CLAIM]),
    "last crash": ("running", "", ["t", *[*CRASH, 400] * 4, CLAIM]),
    "crashes within its retries": ("running", "RETRIES 5", ["t", *[*CRASH, 400] * 4, CLAIM]),
    "done": ("done", "", ["t", CLAIM, "COMPLETE t {fence} result"]),
    "failed": ("failed", "", ["t", *CRASH, 400, CLAIM, "FAIL t {fence} error FINAL", 1]),
    "failed by a parent": ("failed", 'AFTER ["gate"]', [GATE, "t", "CANCEL gate", 1]),
    "orphan": ("failed", 'AFTER ["unknown"]', ["t"]),
    "cancelled": ("cancelled", "", ["t", CLAIM, "CANCEL t"]),
    "kept": ("cancelled", "", ["t", 'ENQUEUE heir r g x KEEP 1000 AFTER ["t"]', "DELETE t queued"]),
    "expired": (None, "", ["t", CLAIM, "COMPLETE t {fence} result", "DELETE child scheduled", 1000]),
    "missing": (None, "", []),
}

COMPANY = {
    # name: the machine version at first, the options of `t` and its rival, and whether it has a parent and a child
    "alone": (MACHINE_VERSION, "", False),
    "limit and relatives": (MACHINE_VERSION, "LIMIT 1 KEY k SCOPE q ADJUSTABLE", True),
    "rate": (MACHINE_VERSION, "LIMIT 1 KEY k SCOPE q PER 400", False),
    "from version 8": (8, "LIMIT 1 KEY k SCOPE q", False),
}


def named(*names):
    """The situations with these names or in these states."""
    return tuple(name for name, (state, *_) in SITUATIONS.items() if name in names or state in names)


SAME = "the state stays"
FOR_A_TIME = named("delayed", "timed", "backing off", "backing off past a parent", "postponed")
READY = ("queued", "interrupted", "retried")
RUNNING, FINISHED, UNKNOWN = named("running"), named("done", "failed", "cancelled"), named(None)
OTHERS = tuple(SITUATIONS)
ANYTHING = object()
"""A reply that only the model checks."""


def in_attempt(reply, state, last_attempt=None, last_crash=None):
    """The row of a command that needs the current fence."""
    return {
        ("last attempt",): last_attempt or (reply, state),
        ("last crash",): last_crash or (reply, state),
        RUNNING: (reply, state),
        OTHERS: ("TASKLOST", SAME),
    }


def deletion(state):
    return {("kept",): (0, SAME), named(state): (1, None), OTHERS: (0, SAME)}


def read(reply=ANYTHING):
    return {OTHERS: (reply, SAME)}


class Text:
    def __eq__(self, other):
        return isinstance(other, bytes)

    __hash__ = None


CLAIMED = {READY: (ANYTHING, "running"), OTHERS: (NO_ARRAY, SAME)}
FAILED = in_attempt(b"scheduled", "scheduled", last_attempt=(b"failed", "failed"))
ROLLED_BACK = in_attempt([b"scheduled", Text()], "scheduled", last_attempt=([b"failed", Text()], "failed"))

TABLE = {
    # request: for the first group of situations that matches, the reply and the next state
    "ENQUEUE t r g other KEEP 1000": {UNKNOWN: (1, "queued"), OTHERS: (0, SAME)},
    "ENQUEUE t q f x KEEP 1000 DELAY 50 LIMIT 1 KEY k": {UNKNOWN: (1, "scheduled"), OTHERS: (0, SAME)},
    "ENQUEUE t q f x KEEP 1000 AT 1 CRON nightly": {UNKNOWN: (1, "queued"), OTHERS: (0, SAME)},
    "ENQUEUE t q f x KEEP 1000 AT 1 CRON hourly MISSED": read(0),
    'ENQUEUE new r g x KEEP 1000 AFTER ["t"]': read(1),
    'ENQUEUE new r g x KEEP 1000 AFTER ["t"] EVENIFFAILED': read(1),
    "ENQUEUE new q g x KEEP 1000 LIMIT 1 KEY k PRIORITY 1": read(1),
    "CANCEL t": {UNKNOWN: ("NOTASK", SAME), FINISHED: (0, SAME), OTHERS: (1, "cancelled")},
    "RETRY t": {
        UNKNOWN: ("NOTASK", SAME),
        ("orphan", "failed by a parent"): (1, "failed"),
        (*FOR_A_TIME, *named("failed", "cancelled")): (1, "queued"),
        OTHERS: (0, SAME),
    },
    **{f"DELETE t {state}": deletion(state) for state in ("scheduled", "queued", "done", "failed", "cancelled")},
    "DELETE t running": read("ERR"),
    "SHOW t": {UNKNOWN: (None, SAME), OTHERS: (ANYTHING, SAME)},
    "WAIT t {number} 0": {UNKNOWN: ("NOTASK", SAME), FINISHED: (ANYTHING, SAME), OTHERS: (NO_ARRAY, SAME)},
    "WAIT t 1000000 0": read(NO_ARRAY),
    **{f"LIST STATE {state}": read() for state in task_model.STATES},
    **{f"LIST {words}": read() for words in ("QUEUE q", "NAME g", "COUNT 1", "AFTER rival", "AFTER t")},
    "COUNTS": read(),
    "BACKLOG q": read(),
    'DECLARE "" q f ""': read([None, {}]),
    "LIMITS 2 q f 2 0": read(0),
    "LIMITS 2 q f 1 200": read(0),
    "LIMITS 9 q f 2 0": read("NOLEASE"),
    "SERVE 1 1 q f": read(),
    "SERVE 2 1 q g": read("ERR"),
    "CLAIM 1 5 1 q f": CLAIMED,
    "BCLAIM 0 2 5 1 q f": CLAIMED,
    "TAKE 2 5 {profile}": CLAIMED,
    "BTAKE 0 2 5 {profile}": CLAIMED,
    "CLAIM 9 5 1 q f": read("NOLEASE"),
    "CLAIM 1 5 1 r f": read(NO_ARRAY),
    "TAKE 1 5 {profile}": read("NOLEASE"),
    "HELD 1 0": {RUNNING: (ANYTHING, SAME), OTHERS: ([], SAME)},
    "HELD 1 {fence}": read([]),
    "HELD 9 0": read("NOLEASE"),
    "CHECK t {fence}": in_attempt(OK, SAME),
    f"COMPLETE t {{fence}} result {GOOD_WRITE}": in_attempt([b"done", None], "done"),
    f"COMPLETE t {{fence}} result {FAILING_WRITE}": ROLLED_BACK,
    f"COMPLETE t {{fence}} result {INVALID_WRITE}": ROLLED_BACK,
    f"COMPLETE t {{fence}} result {CONFLICT}": in_attempt([b"queued", None], "queued"),
    "FAIL t {fence} error": FAILED,
    "FAIL t {fence} error DELAY 70": FAILED,
    "FAIL t {fence} error DELAY 0": in_attempt(b"queued", "queued", last_attempt=(b"failed", "failed")),
    "FAIL t {fence} error FINAL": in_attempt(b"failed", "failed"),
    "FAIL t {fence} error CRASHED": in_attempt(b"queued", "queued", last_crash=(b"failed", "failed")),
    "RELEASE t {fence}": in_attempt(OK, "queued"),
    "RELEASE t {fence} UNSTARTED": in_attempt(OK, "queued"),
    "POSTPONE t {fence} reason": in_attempt(OK, "scheduled"),
    "POSTPONE t {fence} reason UNSTARTED": in_attempt(OK, "scheduled"),
}
WITH_FENCE = [request for request in TABLE if " t {fence}" in request]
TABLE |= {request.replace("{fence}", "{stale}"): read("TASKLOST") for request in WITH_FENCE}


def test_the_table_has_every_task_command():
    commands = {name.removeprefix("raftkv.task.").upper() for name in SPECS if name.startswith("raftkv.task.")}
    assert {request.split()[0] for request in TABLE} == commands


def merged(*options):
    """Join lists of options, of which a later one replaces an earlier one with the same word."""
    return " ".join(f"{word} {value}" for word, value in task_model.options_of(" ".join(options).split()).items())


def reach(situation, company):
    """Return a world with `t` in the situation, and the values of the fields in the table's requests."""
    (_, own, steps), (version, shared, has_relatives) = SITUATIONS[situation], COMPANY[company]
    world = World(database=3 * has_relatives, version=version)
    assert [world.grant(), world.grant()] == [1, 2]
    fields = {"profile": world.run("SERVE 2 1 q f").decode(), "fence": 1, "stale": 1}
    fields["soon"] = world.driver.now_ms + world.model.offset_ms + 300
    parent = ""
    if has_relatives and not own.startswith(("DELAY", "AT")):
        world.run("ENQUEUE parent r g x KEEP 1000")
        world.run(f"COMPLETE parent {world.run('CLAIM 1 1 1 r g')[0][1]} result")
        parent = 'AFTER ["parent"]'
    for step in steps:
        if step == "t":
            world.run(
                f"ENQUEUE t q f x {merged('KEEP 1000 RETRIES 2 TIMEOUT 7', shared, parent, own.format(**fields))}"
            )
            if has_relatives:
                world.run('ENQUEUE child r g x KEEP 1000 AFTER ["t"]')
        elif isinstance(step, int):
            world.wait(step)
        elif (reply := world.run(step.format(**fields))) and step == CLAIM:
            fields |= {"stale": fields["fence"], "fence": reply[0][1]}
    world.wait(400 * (situation in READY))  # for a slot of the rate
    if shared:
        world.run(f"ENQUEUE rival r g x KEEP 1000 {shared}")
    world.upgrade()
    fields["number"] = known(world.model.tasks["t"].number) if "t" in world.model.tasks else 0
    return world, fields


def state_of(world):
    """The world has compared it with SHOW after the last change."""
    task = world.model.tasks.get("t")
    return task and task.state


CASES = [
    (situation, company)
    for situation, (_, options, steps) in SITUATIONS.items()
    for company, (version, *_) in COMPANY.items()
    if version > 8 or not ("AFTER" in f"{options} {steps}" or situation in ("timed", "displaced"))
]


@pytest.mark.parametrize(("situation", "company"), CASES)
def test_every_command_in_every_state(situation, company):
    start, fields = reach(situation, company)
    state = SITUATIONS[situation][0]
    assert state_of(start) == state
    world = start.snapshot()
    for request, row in TABLE.items():
        reply, following = next(expected for group, expected in row.items() if situation in group)
        if following is None and "child" in start.model.tasks:
            following = state if situation in FINISHED else "cancelled"  # a deleted parent stays for its child
        found = world.run(request.format(**fields))
        assert (request, found) == (request, found if reply is ANYTHING else reply)
        assert (request, state_of(world)) == (request, state if following is SAME else following)
        if world.differs_from(start):
            if request.startswith(("CANCEL", "RETRY", "DELETE")):
                world.drain()
            elif world.model.notices:
                world.wait(1)
            world = start.snapshot()


@pytest.mark.parametrize(("situation", "company"), CASES)
def test_every_state_survives_the_end_of_a_lease_and_a_restore(situation, company):
    """Either takes a running task from its worker, but only the first counts as a crash."""
    world, fields = reach(situation, company)
    restored, state = world.snapshot(), SITUATIONS[situation][0]
    world.revoke(1)
    restored.restore()
    assert state_of(world) == {"last crash": "failed"}.get(situation, "queued" if state == "running" else state)
    assert state_of(restored) == ("queued" if state == "running" else state)
    for each in (world, restored):
        assert each.run(f"COMPLETE t {fields['fence']} result") == "TASKLOST"
        each.drain()


@pytest.mark.parametrize("request_form", WITH_FENCE)
def test_an_attempt_is_over_before_its_expired_lease_is_removed(request_form, monkeypatch):
    """A batch fires only some of the timers that are due."""
    monkeypatch.setattr(expiry, "MAX_ROWS_PER_BATCH", 1)
    driver = Driver()
    driver.write("RAFTKV.LEASE.GRANT 100", "RAFTKV.LEASE.GRANT 100", "RAFTKV.TASK.ENQUEUE t q f x")
    request = request_form.format(fence=claim(driver, lease=2)["t"])
    driver.now_ms += 100
    refusal, task = driver.write(f"RAFTKV.TASK.{request}", "RAFTKV.TASK.SHOW t")
    assert (refusal.code, task[b"state"]) == ("TASKLOST", b"running")


# Random sequences

IDS = "abcdef"


def draw_enqueue(rng, world, task_id):
    wall_ms, parents = world.driver.now_ms + world.model.offset_ms, [*world.model.tasks] or ["unknown"]
    after = "AFTER " + str(rng.choices(parents, k=rng.randint(1, 3))).replace("'", '"').replace(" ", "")
    timed = f"AT {wall_ms + rng.randint(-50, 300)}"
    start = rng.choice(["", "", "", "DELAY 100", timed, f"{timed} CRON c", after, after, f"{after} EVENIFFAILED"])
    limit = (
        f"LIMIT {rng.randint(1, 2)} KEY k SCOPE q {rng.choice(['', '', 'PER 300'])} {rng.choice(['', 'ADJUSTABLE'])}"
    )
    order = rng.choice([f"PRIORITY {rng.randint(-1, 1)}", f"PRIORITY {rng.randint(0, 1)} {limit}", limit, "LIMIT 1"])
    retries = f"RETRIES {rng.choice([0, 1, 2, 5])} BACKOFF {rng.choice([0, 40])} KEEP {rng.choice([1000, 1500])}"
    return f"ENQUEUE {task_id} {rng.choice('qqr')} {rng.choice('ffg')} {rng.random()} {start} {order} {retries}"


def take_a_step(rng, world):
    model, choice = world.model, rng.random()
    while len(model.leases) < 2:
        lease = world.grant(rng.choice([700, 5_000]))
        world.run(f"SERVE {lease} {rng.choice([EVERYTHING, EVERYTHING, '1 q f'])}")
    lease, task = rng.choice([*model.leases]), model.tasks.get(task_id := rng.choice(IDS))
    running = [each for each in model.tasks.values() if each.state == "running"]
    if task is None:
        world.run(draw_enqueue(rng, world, task_id))
    elif choice < 0.3 and running:
        task = rng.choice(running)
        request = rng.choice([*WITH_FENCE, *["COMPLETE t {fence} result", "FAIL t {fence} error CRASHED"] * 4])
        world.run(request.replace(" t ", f" {task.id} ").format(fence=known(task.fence)))
    elif choice < 0.5:
        profile = known(model.leases[lease].profile_id).decode()
        world.run(rng.choice([f"CLAIM {lease} 1 {EVERYTHING}", f"TAKE {lease} 1 {profile}"]))
    elif choice < 0.75:
        world.run(rng.choice(["CANCEL {}", "RETRY {}", "RETRY {}", f"DELETE {{}} {task.state}"]).format(task_id))
    elif choice < 0.82:
        world.run(f"LIMITS {lease} q {rng.choice('ffg')} {rng.randint(0, 3)} {rng.choice([0, 0, 100, 500])}")
    elif choice < 0.95:
        rng.choice([world.wait, world.jump])(rng.choice([1, 1, 1, 50, 300, 1_000]))
    elif choice < 0.97:
        world.step_wall_clock(rng.choice([-200, 200]))
    elif choice < 0.995:
        world.revoke(lease)
    else:
        world.restore()


@pytest.mark.sample(8)
@pytest.mark.parametrize("seed", range(200))
def test_random_commands_agree_with_the_model(seed):
    rng, world = random.Random(seed), World(database=seed % 2)
    for _ in range(100):
        take_a_step(rng, world)
    world.snapshot().drain()
