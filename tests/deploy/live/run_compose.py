"""deploy/compose.yaml under Docker Compose, with podman as the engine.

It goes through an update, backups to S3, a kill, a lost volume and a restore.
"""

import os
import resource

from tests.deploy.live.counter import Counter, connect, fill
from tests.deploy.live.sandbox import until
from tests.deploy.manual import procedure, step


def test_compose(sandbox, bucket):
    """A client counts through an update, a kill, a lost volume and a restore, and only the killed node restarts."""

    def run(script):
        sandbox.run(f"cd deploy\n{script}")

    def inspect(field):
        return sandbox.output(f"podman inspect --format '{{{{{field}}}}}' raftkv-n{{1,2,3}}-1").split()

    os.environ["DOCKER_HOST"] = "unix:///run/podman.sock"
    sandbox.serve("podman", "exec podman system service --time 0 $DOCKER_HOST")
    # podman leaves the schedule of health checks to systemd, which the sandbox lacks.
    sandbox.serve("health", "while sleep 3; do podman ps -q | xargs -rn1 podman healthcheck run || true; done")
    until("podman's socket", lambda: os.path.exists("/run/podman.sock"))
    # podman fails if a limit exceeds the machine's own, and its default for processes may.
    files = min(65536, resource.getrlimit(resource.RLIMIT_NOFILE)[1])
    run(rf"sed -i 's/nofile: 65536/nofile: {files}\n    nproc: 4096/' compose.yaml")
    sandbox.run(procedure("docker", "Compose"))

    client = sandbox.stack.enter_context(
        connect("127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003", sandbox.directory / "deploy/prod")
    )
    fill(client)
    with Counter(client) as counter:
        counter.advances()
        assert inspect(".RestartCount") == ["0", "0", "0"]
        before = inspect(".Id")
        settings = f"{bucket.variables}RAFTKV_BACKUP_TO=s3://backups/raftkv\n"
        (sandbox.directory / "deploy/backup.env").write_text(settings)
        run(procedure("docker", "Update the services"))
        assert not set(before) & set(inspect(".Id"))
        bucket.next_backup()

        run(f"kill -KILL {inspect('.State.Pid')[0]}")
        until("n1 to restart", lambda: inspect(".RestartCount")[0] == "1")
        until("n1 to be healthy", lambda: sandbox.output("podman healthcheck run raftkv-n1-1 && echo yes") == "yes")
        counter.advances()

        assert inspect(".RestartCount") == ["1", "0", "0"]
        run(step("docker", "Replace a lost volume", "volume rm"))
        until("the reason", lambda: "replace" in sandbox.output("podman inspect -f '{{.State.Health}}' raftkv-n3-1"))
        assert inspect(".State.Health.Status")[2] != "healthy"
        run(step("docker", "Replace a lost volume", "member replace"))
        at_least = counter.value
        backup = bucket.next_backup()
        counter.advances()
        assert inspect(".RestartCount") == ["1", "0", "0"]

    bucket.files.get(backup, f"{sandbox.directory}/monday", recursive=True)
    run(procedure("docker", "Restore a backup").replace("/backups/monday:/", f"{sandbox.directory}/monday:/"))
    with Counter(client) as restored:
        assert at_least <= restored.value < counter.value
        assert client.dbsize() == 2002
        bucket.next_backup()
        restored.advances()
    assert inspect(".RestartCount") == ["0", "0", "0"]
    run("docker compose down --volumes")
