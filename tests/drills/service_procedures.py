"""Three deployments of the FastAPI example, as a program that `test_flag_service` runs in its namespaces."""

import itertools
import json
import random
import sys
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from http.client import HTTPException
from pathlib import Path
from signal import SIGKILL
from urllib.error import HTTPError

from tests.drills.container_platform import Platform
from tests.drills.service_guides import WebService
from tests.e2e.flag_service import call, events_of, send
from tests.waiting import run_program, wait_until

RAFTKV = [sys.executable, "-m", "raftkv_cli"]
WRITERS = 4
PAUSE_S = 0.02


def address_of(instance):
    return f"{instance.host}:8000"


class Load:
    """Writers that set flags and register backends, and a browser that follows the flags. They use any ready instance."""

    def __init__(self, platform):
        self._platform, self._numbers, self._done = platform, itertools.count(), threading.Event()
        self.flags, self.backends, self.failures, self.browser = {}, {}, Counter(), {}
        pool = ThreadPoolExecutor(WRITERS)
        self._writers = [pool.submit(self._write) for _ in range(WRITERS)]
        threading.Thread(target=self._follow, daemon=True).start()

    def _address(self):
        return address_of(random.choice(self._platform.ready))

    def _write(self):
        while not self._done.wait(PAUSE_S):
            name = f"item{next(self._numbers)}"
            backend = {"address": f"{name}:80", "tags": ["all", name]}
            try:
                call(self._address(), f"/flags/{name}?on=true", "PUT")
                self.flags[name] = True
                call(self._address(), f"/backends/{name}?ttl=3600", "PUT", backend)
                self.backends[name] = backend
            except HTTPError as error:
                if error.code != 503:
                    raise
                self.failures["503"] += 1
            except OSError, HTTPException:
                self.failures["connection"] += 1

    def _follow(self):
        while not self._done.wait(PAUSE_S) or self.flags.items() - self.browser.items():
            with suppress(OSError, HTTPException, ValueError), send(self._address(), "/events") as response:
                events = events_of(response)
                self.browser = next(events, {})
                for event in events:
                    self.browser = self.browser | event

    def stop(self):
        self._done.set()
        for writer in self._writers:
            writer.result()


def kill_one_at_a_time(platform, image):
    platform.replace_one_at_a_time(image, SIGKILL)


def check_writes(platform, load):
    def has_all(instance):
        flags, backends = call(address_of(instance), "/flags"), call(address_of(instance), "/backends?tag=all")
        return load.flags.items() <= flags.items() and load.backends.items() <= backends.items()

    for instance in platform.ready:
        wait_until(f"{instance.name} to have all acknowledged writes", lambda instance=instance: has_all(instance))
    wait_until("the browser to have all flags", lambda: load.flags.items() <= load.browser.items())


def check_schedule(platform, began_s, ended_s):
    """The job runs every second. The id of a run begins with its time, in hexadecimal microseconds."""

    def runs():
        censuses = call(address_of(platform.ready[0]), "/censuses")
        return Counter(int(census["run"].partition("-")[0], 16) // 10**6 for census in censuses)

    seconds = range(int(began_s) + 1, int(ended_s) + 1)
    wait_until("a run for every second", lambda: runs().keys() >= {*seconds})
    assert [second for second, count in runs().items() if count > 1] == []
    sys.stderr.write(f"{len(seconds)} scheduled runs, each committed once\n")


def check_voters(platform):
    names = sorted(instance.name for instance in platform.ready)
    status = [*RAFTKV, "status", "--server", platform.ready[0].home / "data"]

    def voters():
        nodes = json.loads(run_program([*status, "--json"], check=False).stdout)["nodes"]
        return sorted(node["name"] for node in nodes if node["membership"] == "voter")

    wait_until(f"{names} to be the voters", lambda: voters() == names)
    sys.stderr.write(run_program(status, check=False).stdout)


def main(directory):
    guide = WebService(Path(directory))
    guide.create_credentials()
    platform, image = Platform(guide.directory, guide.host), guide.example_image(FLAGS_CENSUS_CRON="* * * * * *")
    platform.start(image, 3)
    sys.stderr.write(guide.bootstrap())
    platform.wait_until_ready(platform.running)
    load, began_s = Load(platform), time.time()
    try:
        for deploy in Platform.replace_one_at_a_time, Platform.replace_all_at_once, kill_one_at_a_time:
            before = len(load.flags)
            deploy(platform, image)
            assert len(load.flags) > before
            writes = len(load.flags) + len(load.backends)
            sys.stderr.write(f"{deploy.__name__}: {writes} writes so far, failed: {dict(load.failures)}\n")
        check_voters(platform)
    finally:
        load.stop()
    ended_s = time.time()
    check_writes(platform, load)
    check_schedule(platform, began_s, ended_s)


if __name__ == "__main__":
    main(*sys.argv[1:])
