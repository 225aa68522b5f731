"""The Helm chart, with IPv4 pods.

It goes through a kill, a lost volume, an update while a pod is not ready, backups to S3, growing to 5 pods and back,
restores with cached DNS (with and without pauses of a minute), and a second Raft group.
"""

import re

import redis

from tests.deploy.live.counter import Counter, connect, fill
from tests.deploy.live.kubernetes import assert_update_waits, start_kubernetes
from tests.deploy.live.sandbox import until
from tests.deploy.manual import procedure, step

SERVICE = "raftkv-client.default.svc:7001"


def restore(sandbox, kubelet, backup, pause_seconds):
    """Restore behind a DNS cache like that of CoreDNS, and pause after each command that starts a rolling update."""
    commands = procedure("kubernetes", "Restoring").replace("NAME", backup.rpartition("/")[2])
    kubelet.dns_cache_seconds = 30
    for command in re.split(r"(?m)^(?=helm|kubectl|for)", commands)[1:]:
        sandbox.run(command)
        if command.startswith("helm upgrade"):
            sandbox.run(f"sleep {pause_seconds}; kubectl get pods")
    kubelet.dns_cache_seconds = 0
    assert kubelet.failures == []
    until("the Service to lead to the new pods", lambda: sandbox.output("raftkv get count --config prod/client.toml"))


def recover(sandbox, kubelet, lost, command):
    """Lose the volumes of the pods `lost` at once, and run a command of the guide."""
    pods = " ".join(f"raftkv-{number}" for number in lost)
    claims = " ".join(f"data-raftkv-{number}" for number in lost)
    sandbox.run(f"for pod in {pods}; do kubectl exec $pod -- touch old; done")
    sandbox.run(f"kubectl delete pvc {claims} --wait=false; kubectl delete pod {pods} --now --wait=false")
    empty = "test ! -e old && echo yes"
    for pod in pods.split():
        until(f"{pod} to run", lambda pod=pod: sandbox.output(f"kubectl exec {pod} -- sh -c '{empty}'"))
    sandbox.run(step("kubernetes", "Recovering", command))
    sandbox.run("kubectl rollout status statefulset/raftkv; kubectl exec raftkv-0 -- raftkv health")
    assert kubelet.failures == []


def test_chart(sandbox, bucket):
    """A client counts through a kill, a lost volume, an update, growing, shrinking, a recovery, restores and a split."""
    kubelet, credentials = start_kubernetes(sandbox), sandbox.directory / "prod"

    def follow(script):
        sandbox.run(script)
        assert kubelet.failures == []

    def status():
        return sandbox.output("kubectl exec raftkv-1 -- raftkv status")

    follow(procedure("kubernetes", "Installing"))
    client = sandbox.stack.enter_context(connect(SERVICE, credentials))
    fill(client)
    password = (credentials / "password").read_text().strip()
    with redis.from_url(f"rediss://{SERVICE}", password=password, ssl_ca_certs=credentials / "ca.crt") as plain:
        assert plain.dbsize() == 2000

    with Counter(client) as counter:
        counter.advances()
        sandbox.run("podman kill raftkv-1")
        assert until("the exit", lambda: kubelet.failures).pop() == "raftkv-1 exited with 137"
        until("raftkv-1 to be back", lambda: sandbox.output("kubectl exec raftkv-1 -- raftkv health >&2; echo yes"))
        counter.advances()
        follow(step("kubernetes", "Replacing a lost volume", "kubectl delete"))
        until("raftkv-0 to ask for admission", lambda: "not_admitted" in status())
        (sandbox.directory / "s3.env").write_text(bucket.variables)
        update, _, wait = procedure("kubernetes", "Updating").strip().rpartition("\n")
        sandbox.run(f"{update} --set backup.every=15s,backup.log=1s")
        assert_update_waits(sandbox, counter)
        follow(step("kubernetes", "Replacing a lost volume", "member replace"))
        sandbox.run(wait)
        bucket.next_backup()

        follow(procedure("kubernetes", "Growing"))
        assert status().count(" voter") == 5
        follow(procedure("kubernetes", "Shrinking"))
        assert status().count(" voter") == 3
        at_least = counter.value
        backup = bucket.next_backup()
        counter.advances()

    sandbox.run("kubectl exec raftkv-0 -- raftkv config set backup_keep 1000 --config /etc/raftkv-members/raftkv.toml")
    sandbox.run("kubectl exec raftkv-0 -- raftkv backup wait")
    for lost, command in ((1, 2), "raftkv recover"), ((0, 1, 2), "backup restore"):
        recover(sandbox, kubelet, lost, command)
        until("the Service", lambda: sandbox.output("raftkv get count --config prod/client.toml"))
        assert (int(client.get("count")), client.dbsize()) == (counter.value, 2001)

    restore(sandbox, kubelet, backup, pause_seconds=60)
    assert at_least <= int(client.get("count")) < counter.value
    client.set("count", 0)
    restore(sandbox, kubelet, backup, pause_seconds=0)
    with Counter(client) as restored:
        assert at_least <= restored.value < counter.value
        follow(procedure("kubernetes", "Adding a Raft group"))
        restored.advances()
        assert (len(list(client.groups())), client.dbsize()) == (2, 2001)
        sandbox.run("kubectl rollout restart statefulset/g1; kubectl rollout status statefulset/g1")
        until("healthy groups", lambda: sandbox.output("kubectl exec g1-0 -- raftkv health >&2; echo yes"))
    sandbox.run("helm uninstall g1 raftkv; kubectl wait --for=delete pods --all --timeout=2m")
    assert kubelet.failures == []
