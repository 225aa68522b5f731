"""The Helm chart, as far as `helm lint` and `helm template` show it. `make test-deploy` installs it."""

import os
import shutil
import subprocess

import pytest
from click.testing import CliRunner

from raftkv_cli.main import main
from tests.deploy.chart import CHART, MANIFEST, manifest, render

yaml = pytest.importorskip("yaml")
pytestmark = [pytest.mark.long, pytest.mark.skipif(shutil.which("helm") is None, reason="Helm is not installed")]

EVERYTHING = (
    "--set=backup.to=s3://backups/raftkv,backup.credentialsSecret=s3,backup.passphraseSecret=key",
    "--set=prometheus.scrape=true,prometheus.alerts=true,prometheus.labels.release=main",
    "--set=storage.className=fast,serviceAccountName=backups,nodeSelector.disk=ssd,imagePullSecrets[0].name=registry",
)


def objects(*options, release="raftkv"):
    return {one["kind"]: one for one in yaml.safe_load_all(render(*options, release=release)) if one}


def test_helm_accepts_the_chart():
    """It has no warning with the optional objects turned on."""
    subprocess.run(["helm", "lint", "--strict", CHART, *EVERYTHING], check=True)


def test_the_manifest_is_generated_from_the_chart():
    """If not, run `python -m tests.deploy.chart`."""
    assert MANIFEST.read_text() == manifest()


def test_maintenance_ends_the_hooks():
    """They wait while their Service has an address, which an idle pod must not give it."""
    assert "name: raftkv-ready" in render()
    assert "name: raftkv-ready" not in render("--set=maintenance=true")


def test_growing_replaces_no_pod():
    """The members are outside the pod template, and the new pods join instead of founding a cluster."""
    three, five = objects(), objects("--set=replicas=5,initialClusterState=existing")
    assert three["StatefulSet"]["spec"]["template"] == five["StatefulSet"]["spec"]["template"]
    assert five["ConfigMap"]["data"]["RAFTKV_CLUSTER"].endswith(",raftkv-4=raftkv-4.raftkv.default.svc:7101")
    assert five["ConfigMap"]["data"]["RAFTKV_INITIAL_CLUSTER_STATE"] == "existing"


@pytest.mark.parametrize("values", ["replicas=1", "replicas=7,initialClusterState=existing", "join=home"])
def test_a_node_accepts_the_settings_of_its_pod(values, tmp_path):
    """That includes a large number from a values file, which Helm reads as a float."""
    (tmp_path / "values.yaml").write_text("env: {RAFTKV_QUOTA_BYTES: 10000000000}")
    found = objects(f"--set={values}", f"--values={tmp_path}/values.yaml", release="orders")
    [container] = found["StatefulSet"]["spec"]["template"]["spec"]["containers"]
    assert CliRunner().invoke(main, ["init", str(tmp_path), "--node=orders=orders-client.default.svc"]).exit_code == 0
    replacements = {
        "$(POD_NAME)": "orders-0",
        "$(POD_NAMESPACE)": "default",
        "/etc/raftkv": os.fspath(tmp_path / "orders"),
        "/var/lib/raftkv": os.fspath(tmp_path),
    }

    def local(text):
        for old, new in replacements.items():
            text = text.replace(old, new)
        return text

    variables = found["ConfigMap"]["data"] | {one["name"]: local(one.get("value", "")) for one in container["env"]}
    shown = CliRunner().invoke(main, ["config", "show", *map(local, container["args"][1:])], env=variables)
    assert shown.exit_code == 0, shown.output
    assert "orders-0.orders.default.svc:7101" in shown.output


def test_the_alerts_are_the_shipped_ones_for_the_scraped_job():
    """A second group is scraped into the job of the first release, which the alerts take for the cluster."""
    found = objects(*EVERYTHING, "--set=join=orders", release="g1")
    shipped = (CHART.parents[1] / "monitoring/alerts.yml").read_text()
    assert found["PrometheusRule"]["spec"] == yaml.safe_load(shipped.replace('job="raftkv"', 'job="orders"'))
    [endpoint] = found["PodMonitor"]["spec"]["podMetricsEndpoints"]
    assert {"targetLabel": "job", "replacement": "orders"} in endpoint["relabelings"]
    assert found["PodMonitor"]["metadata"]["labels"]["release"] == "main"


@pytest.mark.parametrize("value", ["replicas=2", "replicaCount=5", "backup.to=/backups", "initialClusterState=old"])
def test_a_wrong_value_is_refused(value):
    """Two pods cannot be updated without losing the majority, and a path would not outlive its pod."""
    with pytest.raises(subprocess.CalledProcessError) as refusal:
        render(f"--set={value}")
    assert value.partition("=")[0].rpartition(".")[2] in refusal.value.stderr
