"""The Helm chart, as far as `helm lint` and `helm template` show it. `make test-deploy` installs it."""

import os
import shutil
import subprocess
import tomllib

import pytest
from click.testing import CliRunner

from raftkv.backup.stores import known_hosts
from raftkv_cli.main import main
from tests.deploy.chart import ALERTS, CHART, MANIFEST, manifest, render

yaml = pytest.importorskip("yaml")
pytestmark = [pytest.mark.long, pytest.mark.skipif(shutil.which("helm") is None, reason="Helm is not installed")]

EVERYTHING = (
    "--set=backup.to=s3://backups/raftkv,backup.credentialsSecret=s3,backup.passphraseSecret=key",
    "--set=prometheus.scrape=true,prometheus.alerts=true,prometheus.labels.release=main",
    "--set=storage.className=fast,serviceAccountName=backups,nodeSelector.disk=ssd,imagePullSecrets[0].name=registry",
)
POD_VALUES = {
    "topologySpreadConstraints": [{"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule"}],
    "priorityClassName": "critical",
    "terminationGracePeriodSeconds": 10_000_000,
}


def objects(*options, release="raftkv"):
    return {one["kind"]: one for one in yaml.safe_load_all(render(*options, release=release)) if one}


def test_helm_accepts_the_chart():
    """It has no warning with the optional objects turned on."""
    subprocess.run(["helm", "lint", "--strict", CHART, *EVERYTHING], check=True)


def test_the_manifest_is_generated_from_the_chart():
    """If not, run `python -m tests.deploy.chart`."""
    assert MANIFEST.read_text() == manifest()


def test_the_chart_is_a_dependency_under_a_name_of_its_own(tmp_path):
    """No name, selector or address comes from the application's release."""
    dependency = {"name": "raftkv", "version": "*", "condition": "raftkv.enabled"}
    application = {"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": [dependency]}
    values = {"enabled": True, "fullnameOverride": "store", "prometheus": {"scrape": True, "alerts": True}}
    (tmp_path / "Chart.yaml").write_text(yaml.safe_dump(application))
    (tmp_path / "values.yaml").write_text(yaml.safe_dump({"raftkv": values}))
    shutil.copytree(CHART, tmp_path / "charts/raftkv", symlinks=True)
    as_dependency = render(release="shop", chart=tmp_path)
    as_release = render("--set=prometheus.scrape=true,prometheus.alerts=true", release="store")
    assert list(yaml.safe_load_all(as_dependency)) == list(yaml.safe_load_all(as_release))


def test_the_pods_read_the_known_hosts_where_a_node_looks_for_them(tmp_path):
    (tmp_path / "hosts").write_text(text := "[nas]:2222 ssh-ed25519 AAAA\nnas ssh-rsa BBBB\n")
    found = [*filter(None, yaml.safe_load_all(render(f"--set-file=backup.knownHosts={tmp_path / 'hosts'}")))]
    [pod] = [one["spec"]["template"]["spec"] for one in found if one["kind"] == "StatefulSet"]
    maps = {one["metadata"]["name"]: one["data"] for one in found if one["kind"] == "ConfigMap"}
    volumes = {one["name"]: maps[one["configMap"]["name"]] for one in pod["volumes"] if "configMap" in one}
    mounts = pod["containers"][0]["volumeMounts"]
    files = {
        f"{one['mountPath']}/{name}": data for one in mounts for name, data in volumes.get(one["name"], {}).items()
    }
    assert files[known_hosts.FILES[1]] == text


def test_the_backup_is_continuous_only_on_request():
    assert "RAFTKV_BACKUP_LOG_MS" not in render(*EVERYTHING)
    [node] = objects(*EVERYTHING, "--set=backup.log=1s")["StatefulSet"]["spec"]["template"]["spec"]["containers"]
    assert {"name": "RAFTKV_BACKUP_LOG_MS", "value": "1s"} in node["env"]


def test_a_disabled_chart_creates_nothing():
    """That holds without a `condition` too."""
    assert objects(*EVERYTHING, "--set=enabled=false") == {}


def test_the_values_of_an_older_chart_give_the_same_objects():
    """After `helm upgrade --reuse-values`, the newer values are missing."""
    newer = ["enabled", "fullnameOverride", *POD_VALUES, "affinity", "podAnnotations", "backup.log"]
    assert render(*(f"--set={name}=null" for name in newer)) == render()


@pytest.mark.parametrize("one_per_machine", [True, False])
def test_the_customary_values_reach_the_pods(one_per_machine, tmp_path):
    """An affinity of one's own keeps the rule of one pod per machine."""
    required = "requiredDuringSchedulingIgnoredDuringExecution"
    affinity = {
        "nodeAffinity": {
            required: {"nodeSelectorTerms": [{"matchExpressions": [{"key": "ssd", "operator": "Exists"}]}]}
        },
        "podAntiAffinity": {required: [{"topologyKey": "rack"}]},
    }
    values = POD_VALUES | {"affinity": affinity, "podAnnotations": {"a/b": "true"}, "onePodPerMachine": one_per_machine}
    (tmp_path / "values.yaml").write_text(yaml.safe_dump(values))
    pod = objects(f"--values={tmp_path}/values.yaml")["StatefulSet"]["spec"]["template"]
    assert {name: pod["spec"][name] for name in POD_VALUES} == POD_VALUES
    assert pod["metadata"]["annotations"] == {"a/b": "true"}
    assert pod["spec"]["affinity"]["nodeAffinity"] == affinity["nodeAffinity"]
    keys = [rule["topologyKey"] for rule in pod["spec"]["affinity"]["podAntiAffinity"][required]]
    assert keys == (["rack", "kubernetes.io/hostname"] if one_per_machine else ["rack"])


def test_maintenance_ends_the_hooks():
    """They wait while their Service has an address, which an idle pod must not give it."""
    assert "name: raftkv-ready" in render()
    assert "name: raftkv-ready" not in render("--set=maintenance=true")


def test_only_idle_pods_have_the_maintenance_label():
    """The restore selects by it. A StatefulSet's own selector cannot change."""
    nodes, idle = (objects(f"--set=maintenance={value}")["StatefulSet"]["spec"] for value in ("false", "true"))
    assert "maintenance" not in nodes["template"]["metadata"]["labels"]
    assert idle["template"]["metadata"]["labels"]["maintenance"] == "true"
    assert idle["selector"] == nodes["selector"]


def test_growing_replaces_no_pod():
    """The members are outside the pod template, and the new pods join instead of creating a cluster."""
    three, five = objects(), objects("--set=replicas=5,initialClusterState=existing")
    assert three["StatefulSet"]["spec"]["template"] == five["StatefulSet"]["spec"]["template"]
    first, grown = (tomllib.loads(one["ConfigMap"]["data"]["raftkv.toml"]) for one in (three, five))
    assert grown["cluster"]["raftkv-4"] == "raftkv-4.raftkv.default.svc:7101"
    assert (first["initial_cluster_state"], grown["initial_cluster_state"]) == ("new", "existing")


@pytest.mark.parametrize("values", ["replicas=1", "replicas=7,initialClusterState=existing", "join=home"])
def test_a_node_accepts_the_settings_of_its_pod(values, tmp_path):
    """That includes a large number from a values file, which Helm reads as a float."""
    (tmp_path / "values.yaml").write_text("env: {RAFTKV_QUOTA_BYTES: 10000000000, RAFTKV_EMULATE_REDIS: '7.4'}")
    found = objects(f"--set={values}", f"--values={tmp_path}/values.yaml", release="orders")
    [container] = found["StatefulSet"]["spec"]["template"]["spec"]["containers"]
    assert CliRunner().invoke(main, ["init", str(tmp_path), "--node=orders=orders-client.default.svc"]).exit_code == 0
    replacements = {
        "$(POD_NAME)": "orders-0",
        "$(POD_NAMESPACE)": "default",
        "/etc/raftkv-members": os.fspath(tmp_path),
        "/etc/raftkv": os.fspath(tmp_path / "orders"),
        "/var/lib/raftkv": os.fspath(tmp_path),
    }

    def local(text):
        for old, new in replacements.items():
            text = text.replace(old, new)
        return text

    (tmp_path / "raftkv.toml").write_text(found["ConfigMap"]["data"]["raftkv.toml"])
    variables = {one["name"]: local(one.get("value", "")) for one in container["env"]}
    shown = CliRunner().invoke(main, ["config", "show", *map(local, container["args"][1:])], env=variables)
    assert shown.exit_code == 0, shown.output
    assert "orders-0.orders.default.svc:7101" in shown.output


def test_the_alerts_are_the_shipped_ones_for_the_scraped_job():
    """A second group is scraped into the job of the first release, which the alerts take for the cluster."""
    found = objects(*EVERYTHING, "--set=join=orders", release="g1")
    shipped = ALERTS.read_text()
    assert found["PrometheusRule"]["spec"] == yaml.safe_load(shipped.replace('job="raftkv"', 'job="orders"'))
    [endpoint] = found["PodMonitor"]["spec"]["podMetricsEndpoints"]
    assert {"targetLabel": "job", "replacement": "orders"} in endpoint["relabelings"]
    assert found["PodMonitor"]["metadata"]["labels"]["release"] == "main"


@pytest.mark.parametrize(
    "value",
    [
        "replicas=2",
        "replicaCount=5",
        "backup.to=/backups",
        "backup.log=1s",
        "initialClusterState=old",
        "fullnameOverride=My_Store",
        "terminationGracePeriodSeconds=0",
    ],
)
def test_a_wrong_value_is_refused(value):
    """Two pods cannot be updated without losing the majority, and a path would not outlive its pod."""
    with pytest.raises(subprocess.CalledProcessError) as refusal:
        render(f"--set={value}")
    assert value.partition("=")[0].rpartition(".")[2] in refusal.value.stderr
