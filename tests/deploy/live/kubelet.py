"""Stands in for the kubelets, the volume provisioner and the DNS of a cluster, as far as raftkv's pods use them.

Each pod runs under podman with a new address and its own settings, probes and preStop hook. Names come from the real
EndpointSlices, and lag by a few seconds. A Service's name leads straight to its ready pods, as there is no kube-proxy.
A container that exits is restarted. Each exit and each failed liveness probe is recorded in `Kubelet.failures`.
"""

import base64
import http.client
import itertools
import json
import os
import re
import shlex
import signal
import ssl
import subprocess
import threading
import time
from collections import deque
from contextlib import suppress

from tests.deploy.live.sandbox import HOST, until

UNVERIFIED = ssl._create_unverified_context()
SPACE = "/api/v1/namespaces/default"
DNS_LAG_SECONDS = 5


class Kubelet:
    """Serves six machines. Set `dns_cache_seconds` to refresh the names only that often, as a DNS cache does."""

    def __init__(self, sandbox, token, ipv6):
        self.sandbox, self.failures, self.ipv6 = sandbox, [], ipv6
        self._token, self._pods, self._numbers = token, {}, itertools.count(10)
        self._names, self._stop = deque(maxlen=DNS_LAG_SECONDS), threading.Event()
        self.dns_cache_seconds, self._names_expire_at = 0, 0.0
        self._dns = sandbox.serve(
            "dns",
            f"touch hosts; exec dnsmasq -k -u root -C /dev/null --no-resolv --no-hosts --local=/#/ --addn-hosts=$PWD/hosts "
            f"--bind-interfaces --listen-address={HOST},fd77::1 --pid-file=",
        )
        room = {"cpu": "4", "memory": "16Gi", "pods": "20"}
        for name in (f"m{number}" for number in range(6)):
            self.api("POST", "/api/v1/nodes", {"metadata": {"name": name, "labels": {"kubernetes.io/hostname": name}}})
            self.api("PATCH", f"/api/v1/nodes/{name}/status", {"status": {"capacity": room, "allocatable": room}})
        thread = threading.Thread(target=self._serve)
        thread.start()
        sandbox.stack.callback(thread.join)
        sandbox.stack.callback(self._stop.set)

    def api(self, method, path, body=None):
        """Return the API server's reply, or an empty dict if it refuses."""
        connection = http.client.HTTPSConnection("127.0.0.1", 6443, context=UNVERIFIED, timeout=60)
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self._token}", "Content-Type": kind}
        connection.request(method, path, body and json.dumps(body), headers)
        with connection.getresponse() as reply:
            return json.load(reply) if reply.status < 300 else {}

    def _serve(self):
        while not self._stop.wait(1):
            self._provide_volumes()
            self._publish_names()
            for pod in self.api("GET", f"{SPACE}/pods")["items"]:
                uid = pod["metadata"]["uid"]
                if uid not in self._pods and pod["spec"].get("nodeName"):
                    self._pods[uid] = Pod(self, pod, next(self._numbers))
                    self._pods[uid].start()
                if uid in self._pods and "deletionTimestamp" in pod["metadata"]:
                    self._pods[uid].delete(pod["metadata"]["deletionGracePeriodSeconds"])

    def _provide_volumes(self):
        for claim in self.api("GET", f"{SPACE}/persistentvolumeclaims")["items"]:
            meta = claim["metadata"]
            path = self.sandbox.directory / "volumes" / meta["uid"]
            if not path.exists():
                self.sandbox.output(f"mkdir -p {path}/lost+found; chgrp 10001 {path}; chmod 2775 {path}")
                spec = {
                    "capacity": claim["spec"]["resources"]["requests"],
                    "accessModes": claim["spec"]["accessModes"],
                    "hostPath": {"path": str(path)},
                    "claimRef": {key: meta[key] for key in ("name", "namespace", "uid")},
                }
                self.api("POST", "/api/v1/persistentvolumes", {"metadata": {"name": meta["uid"]}, "spec": spec})

    def _publish_names(self):
        lines = []
        for part in self.api("GET", "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices")["items"]:
            service = f"{part['metadata']['labels']['kubernetes.io/service-name']}.default.svc"
            lines += [
                f"{endpoint['addresses'][0]} {service} {endpoint.get('hostname', 'pod')}.{service}\n"
                for endpoint in part["endpoints"] or []
                if endpoint["conditions"]["ready"]
            ]
        self._names.append("".join(sorted(lines)))
        if time.monotonic() < self._names_expire_at:
            return
        self._names_expire_at = time.monotonic() + self.dns_cache_seconds
        hosts = self.sandbox.directory / "hosts"
        if hosts.read_text() != self._names[0]:
            hosts.write_text(self._names[0])
            self._dns.send_signal(signal.SIGHUP)


class Pod(threading.Thread):
    """Runs one pod until it is deleted."""

    def __init__(self, kubelet, pod, number):
        super().__init__(name=pod["metadata"]["name"], daemon=True)
        self.deleted, self._uid, self._spec = threading.Event(), pod["metadata"]["uid"], pod["spec"]
        self._kubelet, self._sandbox, self._api = kubelet, kubelet.sandbox, kubelet.api
        self._network, self._address = f"pod{number}", f"fd77::{number}" if kubelet.ipv6 else f"10.77.0.{number}"
        [self._container] = self._spec["containers"]
        self._ready = self._grace_seconds = None

    def delete(self, grace_seconds):
        """Begin to stop the pod. A later call does not shorten its grace period."""
        if not self.deleted.is_set():
            self._grace_seconds = grace_seconds
            self.deleted.set()

    def run(self):
        self._sandbox.connect(self._network, self._address)
        command = shlex.join(self._command())
        while True:
            self._report(False)
            process = self._sandbox.serve(self.name, f"exec {command}")
            self._watch(process)
            if self.deleted.is_set():
                break
        is_hurried = self._grace_seconds < self._spec["terminationGracePeriodSeconds"]
        if hook := self._container.get("lifecycle", {}).get("preStop"):
            command = shlex.join(["podman", "exec", self.name, *hook["exec"]["command"]])
            with suppress(subprocess.TimeoutExpired):
                if self._sandbox.serve(self.name, command).wait(self._grace_seconds):
                    self._kubelet.failures.append(f"the preStop hook of {self.name} failed")
        self._sandbox.output(f"podman stop --time {self._grace_seconds} {self.name}")
        if process.wait() and "command" not in self._container and not is_hurried:
            self._kubelet.failures.append(f"{self.name} stopped with {process.returncode}")
        self._sandbox.output(f"ip link delete {self._network}; ip netns delete {self._network}")
        self._api("DELETE", f"{SPACE}/pods/{self.name}", {"gracePeriodSeconds": 0, "preconditions": {"uid": self._uid}})

    def _watch(self, process):
        """Run the probes until the container exits or the pod is deleted."""
        listed = f"podman ps -q --filter name=^{self.name}$"
        until(f"{self.name} to start", lambda: process.poll() is not None or self._sandbox.output(listed))
        started, failed = False, {"livenessProbe": 0, "readinessProbe": 0}
        for second in itertools.count():
            if self.deleted.wait(1):
                return
            self._update_config_maps()
            if process.poll() is not None:
                self._kubelet.failures.append(f"{self.name} exited with {process.returncode}")
                return
            if "startupProbe" not in self._container:
                self._report(True)
            elif started := started or self._passes("startupProbe"):
                for kind in (kind for kind in failed if second % self._container[kind]["periodSeconds"] == 0):
                    failed[kind] = 0 if self._passes(kind) else failed[kind] + 1
                    exceeded = failed[kind] == self._container[kind]["failureThreshold"]
                    if kind == "readinessProbe" and (exceeded or not failed[kind]):
                        self._report(not exceeded)
                    elif exceeded:
                        self._kubelet.failures.append(f"{self.name} failed its liveness probe")

    def _passes(self, kind):
        probe = self._container[kind]
        [port] = [
            port["containerPort"] for port in self._container["ports"] if port["name"] == probe["httpGet"]["port"]
        ]
        connection = http.client.HTTPSConnection(
            self._address, port, context=UNVERIFIED, timeout=probe["timeoutSeconds"]
        )
        try:
            connection.request("GET", probe["httpGet"]["path"])
            return connection.getresponse().status == 200
        except OSError, http.client.HTTPException:
            return False
        finally:
            connection.close()

    def _report(self, ready):
        if ready != self._ready:
            self._ready, now = ready, time.strftime("%FT%TZ", time.gmtime())
            conditions = [{"type": "Ready", "status": str(ready), "lastTransitionTime": now}]
            status = {"phase": "Running", "podIP": self._address, "conditions": conditions}
            self._api("PATCH", f"{SPACE}/pods/{self.name}/status", {"metadata": {"uid": self._uid}, "status": status})

    def _command(self):
        container, user, variables = self._container, self._spec["securityContext"], self._variables()
        volumes = {volume["name"]: self._volume(volume) for volume in self._spec["volumes"]}
        self._update_config_maps()
        return [
            *f"podman run --rm --name {self.name} --hostname {self.name} --network ns:/run/netns/{self._network}".split(),
            *f"--user {user['runAsUser']}:{user['runAsGroup']} --cap-drop ALL --security-opt no-new-privileges".split(),
            *("--read-only", "--read-only-tmpfs=false", "--image-volume=ignore"),
            f"--dns={'fd77::1' if ':' in self._address else HOST}",
            *(f"--env={name}={value}" for name, value in variables.items()),
            *(
                f"--volume={volumes[mount['name']]}:{mount['mountPath']}:{'ro' if mount.get('readOnly') else 'rw'}"
                for mount in container["volumeMounts"]
            ),
            *([f"--entrypoint={json.dumps(container['command'])}"] if "command" in container else []),
            container["image"],
            *(re.sub(r"\$\((\w+)\)", lambda found: variables[found[1]], word) for word in container.get("args", [])),
        ]

    def _variables(self):
        found, fields = {}, {"metadata.name": self.name, "metadata.namespace": "default"}
        for source in self._container.get("envFrom", []):
            if "secretRef" in source:
                found |= {name: value.decode() for name, value in self._secret(source["secretRef"]["name"]).items()}
            else:
                found |= self._api("GET", f"{SPACE}/configmaps/{source['configMapRef']['name']}").get("data", {})
        for one in self._container.get("env", []):
            source = one.get("valueFrom")  # the API server omits an empty `value`
            found[one["name"]] = fields[source["fieldRef"]["fieldPath"]] if source else one.get("value", "")
        return found

    def _secret(self, name):
        data = self._api("GET", f"{SPACE}/secrets/{name}")["data"]
        return {key: base64.b64decode(value) for key, value in data.items()}

    def _volume(self, volume):
        if claim := volume.get("persistentVolumeClaim"):
            bound = self._api("GET", f"{SPACE}/persistentvolumeclaims/{claim['claimName']}")
            return self._sandbox.directory / "volumes" / bound["spec"]["volumeName"]
        path = self._sandbox.directory / self._network / volume["name"]
        path.mkdir(parents=True)
        path.chmod(0o1777)
        for name, content in self._secret(volume["secret"]["secretName"]).items() if "secret" in volume else ():
            (path / name).write_bytes(content)
            (path / name).chmod(volume["secret"]["defaultMode"])
            os.chown(path / name, 0, self._spec["securityContext"]["fsGroup"])
        return path

    def _update_config_maps(self):
        """Like a kubelet, replace the files of a mounted ConfigMap while the container runs."""
        for volume in (one for one in self._spec["volumes"] if "configMap" in one):
            directory = self._sandbox.directory / self._network / volume["name"]
            data = self._api("GET", f"{SPACE}/configmaps/{volume['configMap']['name']}").get("data", {})
            for name, text in data.items():
                if not (directory / name).exists() or (directory / name).read_text() != text:
                    (directory / ".new").write_text(text)
                    (directory / ".new").chmod(0o644)
                    (directory / ".new").replace(directory / name)
