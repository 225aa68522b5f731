"""deploy/kubernetes/raftkv.yaml, with IPv6 pods.

It is applied over the objects of the last release, and goes through a lost volume, a restart while a pod is not ready, and a restore.
"""

from tests.compat.release import COMMITS
from tests.deploy.live.counter import Counter, connect, fill
from tests.deploy.live.kubernetes import assert_update_waits, start_kubernetes
from tests.deploy.live.sandbox import ROOT, until
from tests.deploy.manual import procedure, step

CONFIG = "--config /etc/raftkv/raftkv-1/raftkv.toml"


def test_manifest(sandbox):
    """It applies over that of the last release. kubectl's updates keep the majority, and scaling to 0 waits for no repair."""
    kubelet = start_kubernetes(sandbox, ipv6=True)

    def lose_a_volume():
        sandbox.run(step("kubernetes", "Replacing a lost volume", "kubectl delete"))
        status = f"kubectl exec raftkv-1 -- raftkv status {CONFIG}"
        until("raftkv-0 to ask for admission", lambda: "not_admitted" in sandbox.output(status))

    old = f"git -C {ROOT} show {[*COMMITS.values()][-1]}:deploy/kubernetes/raftkv.yaml"
    sandbox.run(f"{old} | sed 's/replicas: 3/replicas: 0/' | kubectl apply -f -")
    sandbox.run(procedure("kubernetes", "Without Helm"))
    client = sandbox.stack.enter_context(connect("raftkv-client.default.svc:7001", sandbox.directory / "prod"))
    fill(client)
    with Counter(client) as counter:
        lose_a_volume()
        sandbox.run("kubectl rollout restart statefulset/raftkv")
        assert_update_waits(sandbox, counter)
        sandbox.run(f"kubectl exec raftkv-1 -- raftkv member replace raftkv-0 --yes {CONFIG}")
        sandbox.run("kubectl rollout status statefulset/raftkv")
        at_least = counter.value
        sandbox.run("raftkv backup create monday --config prod/client.toml")
        counter.advances()
        lose_a_volume()

    sandbox.run(procedure("kubernetes", "Restoring without Helm").replace("/backups/monday", "monday"))
    sandbox.run("kubectl rollout status statefulset/raftkv")
    with Counter(client) as restored:
        assert at_least <= restored.value < counter.value
        assert client.dbsize() == 2001
        restored.advances()
    sandbox.run("kubectl delete -f deploy/kubernetes/raftkv.yaml; kubectl wait --for=delete pods --all --timeout=2m")
    assert kubelet.failures == []
