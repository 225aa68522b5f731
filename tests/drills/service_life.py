"""The whole life of a service on a container platform, as a program that `test_service_life` runs in its namespaces."""

import json
import sys
import time
from contextlib import contextmanager
from pathlib import Path

import raftkv
from tests.drills.container_platform import Platform
from tests.drills.service_clients import FlagWriter, RaftkvWriter, RedisWriter
from tests.drills.service_guides import GUIDES, WebService
from tests.waiting import wait_until


def note(text):
    sys.stderr.write(f"{time.strftime('%X')} {text.rstrip()}\n")


class Service:
    """A service that has been created as its guide says, and its clients."""

    def __init__(self, guide):
        self.guide, self.platform, self._crashed = guide, Platform(guide.directory, guide.host), []
        guide.create_credentials()
        self.image = guide.image()
        self.platform.start(self.image, 3)
        note(guide.bootstrap())
        self.platform.wait_until_ready(self.platform.running)
        note(guide.check())
        self.writers = [
            kind(f"{'busy' if is_busy else 'idle'}-{name}", guide, is_busy=is_busy)
            for is_busy in (True, False)
            for name, kind in {"raftkv": RaftkvWriter, "redis-py": RedisWriter}.items()
        ]
        if isinstance(guide, WebService):
            self.writers.append(FlagWriter("busy-http", guide, is_busy=True))

    def status(self):
        return json.loads(self.guide.raftkv("status --json"))

    def releases(self):
        running = {instance.member for instance in self.platform.running}
        return {node["release"] for node in self.status()["nodes"] if node["name"] in running}

    def leader_and_followers(self):
        names = wait_until(
            "a leader", lambda: [node["name"] for node in self.status()["nodes"] if node["role"] == "leader"]
        )
        return sorted(self.platform.running, key=lambda instance: instance.member not in names)

    def crash(self, *instances):
        self._crashed += instances
        for instance in instances:
            instance.crash()

    def replace_crashed(self):
        self.platform.replace_unhealthy()
        assert {*self.platform.replaced} == {*self._crashed}, "the health check has cost an instance that still ran"

    def wait_for_outage(self):
        """Wait until the cluster has been down for long enough to fail a call, and so any check that needs a majority."""
        errors = self.writers[0].errors
        count = len(errors)
        wait_until("a call to fail", lambda: len(errors) > count)

    def wait_until_backed_up(self):
        goal = max(node["last"] or 0 for node in self.status()["nodes"])
        wait_until("the continuous backup", lambda: self.status()["report"]["backup_log"]["index"] >= goal)

    def get_data_back(self, command):
        """Run the guide's command, and the checks that must pass after a restore."""
        note(command())
        self.platform.wait_until_ready(self.platform.running)
        self.guide.raftkv("backup wait")
        self.guide.examine()

    @contextmanager
    def event(self, name, *, is_planned):
        """Afterwards, three instances must be the voters, and have every acknowledged write.

        If the event is planned, no call of raftkv's clients may fail, and nor may the next call of an idle redis-py.
        """
        note(f"== {name}")
        began_s = time.monotonic()
        yield
        self.platform.wait_until_ready(self.platform.running)
        for writer in self.writers:
            writer.wait_for_write()
        wait_until("the running instances to be the voters", self._are_voters)
        assert [each.name for each in self.platform.running if each.is_unhealthy] == []
        for writer in self.writers:
            writer.check_writes()
            errors, writer.errors = writer.errors, []
            note(f"{writer.name}: {len(writer.acknowledged)} writes so far; {len(errors)} errors {errors[:1]}")
            if is_planned and (isinstance(writer, RaftkvWriter) or not writer.is_busy):
                assert not errors, f"calls of {writer.name} have failed: {errors}"
        note(f"passed in {time.monotonic() - began_s:.0f} s")

    def _are_voters(self):
        voters = {node["name"] for node in self.status()["nodes"] if node["membership"] == "voter"}
        return voters == {instance.member for instance in self.platform.running}


def deploy(service):
    platform, image = service.platform, service.image
    with service.event("connect", is_planned=True):
        pass
    with service.event("deploy", is_planned=True):
        platform.replace_one_at_a_time(image)
    with service.event("deploy all at once", is_planned=True):
        platform.replace_all_at_once(image)
    with service.event("roll a deployment back halfway", is_planned=True):
        new = platform.start(image, 2)
        platform.wait_until_ready(new)
        platform.stop(platform.running[:1])  # one new instance votes now, and the other is a learner
        platform.wait_until_ready(platform.start(image, 1))
        platform.stop(new)


def lose_instances(service):
    with service.event("lose one instance", is_planned=False):
        service.crash(service.leader_and_followers()[0])
        service.replace_crashed()
    with service.event("lose two instances", is_planned=False):
        leader, follower, _ = service.leader_and_followers()
        service.crash(follower)
        # No command could recover a write that only the two lost voters had. After this one, there is none.
        service.writers[0].wait_for_write()
        service.crash(leader)
        service.wait_for_outage()
        service.replace_crashed()
        service.get_data_back(service.guide.recover)


def scale(service):
    platform, image = service.platform, service.image
    with service.event("scale to one, and back", is_planned=False):
        platform.stop(service.leader_and_followers()[:2])
        service.wait_for_outage()
        service.replace_crashed()
        platform.start(image, 2)
        service.get_data_back(service.guide.recover)
    with service.event("scale to zero, and back", is_planned=False):
        platform.stop(platform.running)
        platform.start(image, 3)
        service.get_data_back(service.guide.restore)
    with service.event("restart on volumes under new names", is_planned=False):
        old = list(platform.running)
        platform.stop(old, keeps_volumes=True)
        platform.start(image, 3, volumes_of=old)


def upgrade(service, old_tree):
    with service.event("step back to 3.0.0", is_planned=True):
        service.platform.replace_all_at_once(service.guide.old_image(old_tree))
        assert service.releases() == {"3.0.0"}
    with service.event("upgrade from 3.0.0", is_planned=True):
        service.platform.replace_one_at_a_time(service.image)
        assert service.releases() == {raftkv.__version__}
        service.guide.examine()


def lose_everything(service):
    with service.event("lose every disk", is_planned=False):
        backed_up = {writer: len(writer.acknowledged) for writer in service.writers}
        service.wait_until_backed_up()
        service.crash(*service.platform.running)
        service.replace_crashed()
        for writer, count in backed_up.items():
            del writer.acknowledged[count:]
        service.get_data_back(service.guide.restore)
    note(service.guide.run(f"raftkv backup verify {service.guide.backups}"))
    note(service.guide.check())


def main(directory, guide, old_tree):
    service = Service(GUIDES[guide](Path(directory)))
    deploy(service)
    lose_instances(service)
    scale(service)
    upgrade(service, Path(old_tree))
    lose_everything(service)
    for writer in service.writers:
        writer.stop()


if __name__ == "__main__":
    main(*sys.argv[1:])
