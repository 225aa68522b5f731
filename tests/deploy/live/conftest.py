"""The sandbox, with a container store of its own, and SeaweedFS as its S3 service."""

import json
import os
import secrets
import shlex
import shutil
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

import pytest
import s3fs

from tests.deploy.live.sandbox import HOST, ROOT, Sandbox, until


def needed_in_tmp():
    """Return the directories of /tmp that hold the checkout, programs or images. The sandbox's own /tmp keeps those."""
    needed = [ROOT, sys.base_prefix, tempfile.gettempdir(), os.environ["IMAGE_STORE"], *os.get_exec_path()]
    paths = [Path(path).resolve() for path in needed if os.path.isdir(path)]
    return {path.parts[2] for path in paths if Path("/tmp") in path.parents}


@pytest.fixture(scope="session")
def sandbox(request):
    """The directory is kept, with all logs, if a test fails."""
    routes = Path("/proc/net/route").read_text().splitlines()[1:]
    assert (os.getppid(), routes) == (1, []), "run this with `make test-deploy`, which creates the namespaces"
    directory = Path(tempfile.mkdtemp(prefix="raftkv-deploy-", dir="/var/tmp"))
    directory.chmod(0o755)
    shutil.copytree(
        ROOT / "deploy", directory / "deploy", ignore=shutil.ignore_patterns("prod", "*.env", "*.override.*")
    )
    with ExitStack() as stack:
        box = Sandbox(stack, directory)
        (directory / "storage.conf").write_text(
            f'[storage]\ndriver = "overlay"\ngraphroot = "{directory}/containers"\nrunroot = "/run/containers"\n'
            f'[storage.options]\nadditionalimagestores = ["{os.environ["IMAGE_STORE"]}"]\n'
        )
        os.environ["CONTAINERS_STORAGE_CONF"] = f"{directory}/storage.conf"
        os.environ["PATH"] = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
        box.run(f"""
            echo 'nameserver {HOST}' > resolv.conf; mount --bind resolv.conf /etc/resolv.conf
            for sockets in /run /dev/shm; do mount -t tmpfs tmpfs $sockets; done
            mkdir /run/old-tmp; mount --rbind /tmp /run/old-tmp; mount -t tmpfs tmpfs /tmp
            for name in {shlex.join(needed_in_tmp())}; do
                mkdir "/tmp/$name"; mount --rbind "/run/old-tmp/$name" "/tmp/$name"
            done
            umount --lazy /run/old-tmp; mount --make-rshared /
            ip link set lo up; ip link add hub up type bridge; ip link set hub address 02:00:00:00:00:01
            ip address add {HOST}/24 dev hub; ip address add fd77::1/64 dev hub nodad
        """)
        stack.callback(box.output, "podman rm --all --force --time 0")
        stack.callback(box.output, "for c in $(podman ps -aq); do (podman inspect $c; podman logs $c) &> $c.log; done")
        yield box
    if not request.session.testsfailed:
        shutil.rmtree(directory, ignore_errors=True)


class Bucket:
    """The bucket `backups`. `variables` are the lines of an environment file that gives access to it."""

    def __init__(self, secret):
        self.files = s3fs.S3FileSystem(
            key="raftkv", secret=secret, endpoint_url=f"http://{HOST}:8333", use_listings_cache=False
        )
        self.variables = (
            f"AWS_ENDPOINT_URL=http://{HOST}:8333\nAWS_ACCESS_KEY_ID=raftkv\nAWS_SECRET_ACCESS_KEY={secret}\n"
            "AWS_DEFAULT_REGION=us-east-1\nAWS_EC2_METADATA_DISABLED=true\nRAFTKV_BACKUP_EVERY_MS=15s\n"
        )

    def next_backup(self):
        """Wait for a complete scheduled backup that begins after now, and return its path."""
        now = time.strftime("%Y%m%dT%H%M%S.999Z", time.gmtime())

        def newer():
            paths = [path.rpartition("/")[0] for path in self.files.find("backups") if "/manifest" in path]
            return [path for path in paths if path.split("-")[-2] > now]

        return until("a scheduled backup", newer)[0]


@pytest.fixture(scope="session")
def bucket(sandbox):
    secret = secrets.token_hex()
    identity = {"name": "raftkv", "credentials": [{"accessKey": "raftkv", "secretKey": secret}], "actions": ["Admin"]}
    (sandbox.directory / "s3.json").write_text(json.dumps({"identities": [identity]}))
    sandbox.serve(
        "s3",
        f"mkdir s3; exec weed server -dir=s3 -ip={HOST} -s3 -s3.config=s3.json -master.telemetry=false "
        "-master.volumeSizeLimitMB=256 -volume.max=40",
    )
    until("SeaweedFS", lambda: sandbox.output("ss -Hltn sport 8333"))
    found = Bucket(secret)
    found.files.call_s3("create_bucket", Bucket="backups")
    return found
