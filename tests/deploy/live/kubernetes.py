"""A real Kubernetes control plane in the sandbox, and the steps that the chart and the manifest share."""

import os
import secrets

from tests.deploy.live.kubelet import Kubelet
from tests.deploy.live.sandbox import HOST, until

CONTROLLERS = "statefulset,disruption,persistentvolume-binder,pvc-protection,endpointslice,garbagecollector"


def start_kubernetes(sandbox, *, ipv6=False):
    """Start etcd, the API server, the controllers and the scheduler, and return the `Kubelet`."""
    token = secrets.token_hex()
    os.environ |= {"KUBECONFIG": f"{sandbox.directory}/kubeconfig", "KUBECACHEDIR": f"{sandbox.directory}/cache"}
    sandbox.run(f"""
        openssl genrsa -out accounts.key 2048; echo {token},admin,1,system:masters > tokens.csv
        kubectl config set-cluster test --server=https://127.0.0.1:6443 --certificate-authority=$PWD/certs/apiserver.crt
        kubectl config set-credentials admin --token={token}
        kubectl config set-context test --cluster=test --user=admin; kubectl config use-context test
    """)
    address, services = ("fd77::1", "fd78::/112") if ipv6 else (HOST, "10.78.0.0/24")
    sandbox.serve("etcd", "exec etcd --data-dir etcd")
    sandbox.serve(
        "apiserver",
        "exec kube-apiserver --etcd-servers=http://127.0.0.1:2379 --cert-dir=certs --bind-address=127.0.0.1 "
        f"--advertise-address={address} --service-cluster-ip-range={services} --endpoint-reconciler-type=none "
        "--token-auth-file=tokens.csv --service-account-issuer=test --service-account-key-file=accounts.key "
        "--service-account-signing-key-file=accounts.key --disable-admission-plugins=ServiceAccount,TaintNodesByCondition",
    )
    until("the API server", lambda: sandbox.output("kubectl get --raw /readyz") == "ok")
    options = "--kubeconfig=kubeconfig --leader-elect=false --secure-port=0"
    sandbox.serve("controllers", f"exec kube-controller-manager {options} --controllers={CONTROLLERS}")
    sandbox.serve("scheduler", f"exec kube-scheduler {options}")
    sandbox.run("kubectl label namespace default pod-security.kubernetes.io/enforce=restricted")
    return Kubelet(sandbox, token, ipv6)


def assert_update_waits(sandbox, counter):
    """An update has begun while raftkv-0 does not count. The controller deletes raftkv-2, whose node must go on."""

    def hook():
        return sandbox.output("podman top raftkv-2 etime,args | grep pre_stop")

    until("the hook to have waited for 20 s", lambda: (age := hook().partition(".")[0]).isdigit() and int(age) >= 20)
    counter.advances()
    sandbox.run("kubectl get pods")
    assert hook()
