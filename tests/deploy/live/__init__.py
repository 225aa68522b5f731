"""`make test-deploy`: runs the commands of deploy.md and kubernetes.md on the real image, while a client counts.

Each `run_*.py` runs as root, in network, mount and process namespaces of its own. It reaches no other machine, and its
processes end with it. The files are not named `test_*.py`, so that pytest collects them only when they are named.

conftest     the sandbox and SeaweedFS, as fixtures
sandbox      runs commands and the manual's code blocks; stand_ins.sh maps `docker` and `kubectl exec` to podman
counter      the counting client
kubernetes   a real control plane
kubelet      stands in for the kubelets, the volume provisioner and the DNS
"""
