"""Takes the images and the operator's commands from the two guides for container platforms.

A directory stands in for the S3 bucket, and `--yes` for the operator's confirmation. The images of 3.0.0 follow that
release's own guides.
"""

import re
import secrets
import textwrap
from pathlib import Path
from urllib.parse import quote

from tests.drills.container_platform import Image
from tests.game_day.pages import Step, section, steps_in
from tests.waiting import run_program

ROOT = Path(__file__).resolve().parents[2]


def find(pattern, text):
    """Return the only match of `pattern`."""
    found = set(re.findall(pattern, text))
    assert len(found) == 1, f"the guide has {len(found)} matches of {pattern!r} in:\n{text}"
    return found.pop()


class Guide:
    """The operator works in `directory`. `tree` is always the source of a release."""

    page: str
    host: str
    login: str
    """The options with which a command reaches the client port."""

    def __init__(self, directory):
        self.directory, self.backups = directory, directory / "backups"

    def text(self, heading, tree=ROOT):
        return section(tree / self.page, heading)

    def localize(self, script):
        return re.sub(r"s3://backups/\w+", str(self.backups), script).replace("/var/lib/raftkv/data", "data")

    def run(self, script):
        # In the drill's own session, Linux would let the busy clients starve the command.
        return run_program(["sh", "-ec", self.localize(script)], cwd=self.directory, start_new_session=True).stdout

    def confirm(self, command):
        return self.run(f"{command.strip()} --yes")

    def raftkv(self, words):
        return self.run(f"raftkv {words} {self.login}")

    def examine(self):
        """Without a certificate, the guides expect `doctor` to warn of the ports, and of nothing else."""
        report = self.raftkv("doctor")
        assert set(re.findall(r"(?m)^warning +(\w+)", report)) == {"ports"}, report

    def raftkv_url(self):
        return f"raftkv://:{quote(self.password, safe='')}@{self.host}:7001"

    def redis_url(self):
        url = find(r'from_url\(f"(.*)"\)', section(ROOT / Servers.page, "Connect programs"))
        return url.format(password=quote(self.password, safe="")).replace(Servers.host, self.host)


class Servers(Guide):
    page, host, login = "docs/operations/container-platforms.md", "raftkv.internal", "--config prod/operator.toml"

    def _step(self, number, tree=ROOT):
        return steps_in(self.text("Create the cluster", tree))[number - 1]

    @property
    def password(self):
        return (self.directory / "prod/password").read_text().strip()

    def create_credentials(self):
        self.run(self._step(1).script)

    def _image(self, script, check_url, **variables):
        secret = (self.directory / "prod/secret").read_text().strip()
        return Image(
            self.localize(script), check_url, {"CLUSTER_SECRET": secret, "CLIENT_PASSWORD": self.password} | variables
        )

    def image(self):
        return self._image(self._step(3).script, find(r"health_check (\S+)", self.text("Health checks and limits")))

    def old_image(self, tree):
        step = self._step(3, tree)
        script = f"{step.script.strip()} {find('`(--backup-to .*?)`', step.text)}"
        return self._image(script, "http://$IP:7201/readyz", PYTHONPATH=str(tree))

    def bootstrap(self):
        return self.confirm(self._step(6).script)

    def check(self):
        return self.run(self._step(7).script)

    def recover(self):
        return self.confirm(Step(self.text("If an instance still has the data")).script)

    def restore(self):
        return self.confirm(Step(self.text("If all disks are lost")).script)


class ServersWithCertificate(Servers):
    def create_credentials(self):
        self.run(Step(self.text("Add TLS")).script)

    def _image(self, script, check_url, **variables):
        files = self.directory / "prod/raftkv"
        script = f"{script.strip()} --tls-cert {files}/node.crt --tls-key {files}/node.key --tls-ca {files}/ca.crt"
        return super()._image(script, check_url.replace("http:", "https:"), **variables)

    def examine(self):
        self.raftkv("doctor --strict")

    def raftkv_url(self):
        return f"{super().raftkv_url().replace('raftkv:', 'raftkvs:')}?tls_ca={self.directory}/prod/ca.crt"

    def redis_url(self):
        return f"{super().redis_url().replace('redis:', 'rediss:')}&ssl_ca_certs={self.directory}/prod/ca.crt"


class WebService(Guide):
    page, host = "docs/guides/web-service.md", "flags.internal"
    login = f"--server {host}:7001 --password-file password"

    def _step(self, number):
        return steps_in(self.text("Deploy three instances"))[number - 1]

    def create_credentials(self):
        self.run(find("`(.* > secret.*?)`", self._step(2).text))
        self.password = secrets.token_hex()
        self.run(f"umask 077; echo {self.password} > password")

    def example_image(self, examples=ROOT / "examples", path="/healthz", **variables):
        """Return the image of the unedited example, which opens no client port."""
        uvicorn = find("(?m)^uvicorn .*", self.text("Building a web service")).replace("examples", str(examples))
        settings = dict(re.findall(r"\| `(FLAGS_\w+)` \|.*`(.+)`", self._step(3).text)) | {"FLAGS_IP": "$IP"}
        exports = " ".join(f"{name}={value}" for name, value in settings.items())
        script = f"cp -p {self.directory}/secret .\nexport {exports}\nexec {uvicorn} --host 0.0.0.0 --no-access-log"
        return Image(self.localize(script), f"http://127.0.0.1:8000{path}", variables)

    def _image_with_client_port(self, tree, arguments="", **options):
        arguments += textwrap.dedent(find(r"(?s)\.\.\.,\n(.*?)\)\n```", self.text("Let other programs connect")))
        source, last = (tree / "examples/flag_service.py").read_text(), "        voters=3,\n"
        examples = self.directory / f"examples-of-{tree.name}"
        examples.mkdir()
        (examples / "flag_service.py").write_text(source.replace(last, last + textwrap.indent(arguments, " " * 8)))
        return self.example_image(examples, FLAGS_PASSWORD_FILE=str(self.directory / "password"), **options)

    def image(self):
        return self._image_with_client_port(ROOT)

    def old_image(self, tree):
        backups = 'backup_to=os.environ["FLAGS_BACKUP_TO"],\nbackup_log_ms="1s",\n'
        return self._image_with_client_port(tree, backups, path="/flags", PYTHONPATH=str(tree))

    def bootstrap(self):
        return self.confirm(self._step(4).script)

    def check(self):
        return self.run(find("`(raftkv status .*?)`", self.text("Let other programs connect")))

    def recover(self):
        return self.confirm(find("raftkv recover .*", self.text("Get the data back")))

    def restore(self):
        return self.confirm(find("raftkv backup restore .*", self.text("Get the data back")))


GUIDES = {"servers": Servers, "embedded": WebService, "certificate": ServersWithCertificate}
