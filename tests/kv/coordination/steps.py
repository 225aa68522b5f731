"""Steps that the tests of leases, locks and tasks apply to a state machine."""

from raftkv.kv.commands.table import parse_request
from raftkv.kv.coordination import rows
from raftkv.kv.replies import NO_ARRAY
from tests.kv.driver import arguments, rows_of


def serve(driver, ms):
    """Let time pass as under a healthy leader, which proposes a batch whenever the machine asks for one."""
    end_ms = driver.now_ms + ms
    while (due_ms := driver.machine.next_expiry_ms) is not None and due_ms <= end_ms:
        driver.pass_ms(max(due_ms - driver.now_ms, 0))
    driver.now_ms = end_ms


def write(node, *lines, connection=1):
    before = len(node.answers(connection))
    node.do(*lines, connection=connection)
    node.appended()
    node.commit()
    return node.answers(connection)[before:]


def enqueue(driver, task_id, options="", name="f"):
    return driver.run(f"RAFTKV.TASK.ENQUEUE {task_id} q {name} args {options}".strip())


def claim(driver, lease=1, count=10, names="f"):
    """The fences of the claimed tasks, by id."""
    reply = driver.run(f"RAFTKV.TASK.CLAIM {lease} {count} 1 q {names}")
    return {} if reply == NO_ARRAY else {each[0].decode(): each[1] for each in reply}


def state_of(driver, task_id):
    """The task's state; None if it is unknown."""
    task = driver.run(f"RAFTKV.TASK.SHOW {task_id}")
    return task and task[b"state"].decode()


def task_rows(driver):
    """The rows that tasks and their timers have left."""
    prefixes = (rows.TASK_DATABASES, rows.TASKS, rows.TASK_EDGES, rows.TIMERS + b"l", rows.TIMERS + b"w")
    return [row for row, _ in rows_of(driver.store) if row.startswith(prefixes)]


class Database:
    """A client of `driver` that has selected the database `number`."""

    def __init__(self, driver, number):
        self.driver, self.number = driver, number

    def run(self, request):
        return self.driver.write(parse_request(arguments(request), database=self.number))[0]

    def state(self, task_id):
        return (self.run(f"RAFTKV.TASK.SHOW {task_id}") or {}).get(b"state")

    def ids(self):
        return [task[b"id"] for task in self.run("RAFTKV.TASK.LIST")[1]]

    def queued(self):
        return self.run("RAFTKV.TASK.COUNTS")[b"q"][b"queued"]

    def fire(self, schedule, at_ms, options=""):
        return self.run(f"RAFTKV.TASK.ENQUEUE {schedule}{at_ms} q f x AT {at_ms} CRON {schedule} KEEP 1000 {options}")

    def declare(self, schedule):
        return self.run([b"RAFTKV.TASK.DECLARE", b"", b"q", b"f", schedule.encode()])[1]
