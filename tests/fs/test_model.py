"""Random operations have the same outcome as on the local file system."""

import os
import shutil
import tempfile
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule, run_state_machine_as_test

from tests.fs.conftest import check_storage, noise
from tests.scale import scaled

paths = st.lists(st.sampled_from(["a", "b", "ü*"]), min_size=1, max_size=3).map("/".join)
contents = st.builds(noise, st.sampled_from([0, 1, 70_000, 140_000]), st.integers(0, 3))
names = st.sampled_from(["v1", "v/2"])


def outcome(call):
    try:
        return call() or None
    except OSError:
        return "refused"


def remove(path):
    shutil.rmtree(path) if path.is_dir() else path.unlink()


class Model(RuleBasedStateMachine):
    """Applies each operation to both. Checkpoints are local copies."""

    def __init__(self, fs, client):
        super().__init__()
        client.execute("FLUSHALL")
        self.fs, self.client = fs, client
        self.home = Path(tempfile.mkdtemp())
        self.root = self.home / "root"
        self.root.mkdir()
        self.saved = {}

    def teardown(self):
        shutil.rmtree(self.home)
        check_storage(self.client)

    def both(self, remote, local):
        assert outcome(remote) == outcome(local)

    def place(self, path):
        (self.root / path).parent.mkdir(parents=True, exist_ok=True)
        return self.root / path

    @rule(path=paths, data=contents, mode=st.sampled_from(["wb", "ab", "xb"]), in_transaction=st.booleans())
    def write(self, path, data, mode, in_transaction):
        def write(file):
            with file:
                file.write(data)

        def remote():
            if not in_transaction:
                return write(self.fs.open(path, mode))
            with self.fs.transaction:
                return write(self.fs.open(path, mode))

        self.both(remote, lambda: write(self.place(path).open(mode)))

    @rule(path=paths, start=st.integers(-150_000, 150_000), end=st.none() | st.integers(-150_000, 300_000))
    def read(self, path, start, end):
        self.both(lambda: self.fs.cat_file(path, start, end), lambda: (self.root / path).read_bytes()[start:end])

    @rule(path=paths)
    def mkdir(self, path):
        self.both(lambda: self.fs.mkdir(path), lambda: self.place(path).mkdir())

    @rule(path=paths)
    def rmdir(self, path):
        self.both(lambda: self.fs.rmdir(path), (self.root / path).rmdir)

    def existing(self, data):
        found = sorted(str(path.relative_to(self.root)) for path in self.root.rglob("*"))
        return data.draw(st.sampled_from(found or ["a"]))

    @rule(data=st.data())
    def remove(self, data):
        path = self.existing(data)
        self.both(lambda: self.fs.rm(path, recursive=True), lambda: remove(self.root / path))

    @rule(data=st.data(), new=paths)
    def rename(self, data, new):
        source = self.existing(data)
        if (self.root / new).parent.is_dir():
            self.both(lambda: self.fs.mv([source], [new]), lambda: os.rename(self.root / source, self.root / new))

    @staticmethod
    def copy(source, target):
        (shutil.copytree if source.is_dir() else shutil.copyfile)(source, target)

    @rule(data=st.data(), name=names)
    def checkpoint(self, data, name):
        path = self.existing(data)

        def local():
            if (path, name) in self.saved:
                raise FileExistsError
            self.copy(self.root / path, copy := Path(tempfile.mkdtemp(dir=self.home), "copy"))
            self.saved[path, name] = copy

        self.both(lambda: self.fs.checkpoint(path, name), local)

    @rule(data=st.data(), delete=st.booleans())
    def restore(self, data, delete):
        if not self.saved:
            return
        path, name = data.draw(st.sampled_from(sorted(self.saved)))

        def local():
            if self.place(path).exists():
                remove(self.root / path)
            self.copy(self.saved[path, name], self.root / path)

        self.both(lambda: self.fs.restore(path, name), local)
        if delete:
            self.fs.delete_checkpoint(path, name)
            del self.saved[path, name]

    @invariant()
    def trees_are_equal(self):
        from fastcrc import crc64

        remote = self.fs.find("/", withdirs=True, detail=True)
        assert {name: one.get("checksum") for name, one in remote.items() if name != "/"} == {
            f"/{path.relative_to(self.root)}": None if path.is_dir() else f"{crc64.xz(path.read_bytes()):016x}"
            for path in self.root.rglob("*")
        }


@pytest.mark.long
def test_it_behaves_like_the_local_file_system(fs, client, short_steps):
    """Results, refusals and the whole tree agree after each step."""
    options = settings(
        max_examples=scaled(15), stateful_step_count=30, deadline=None, suppress_health_check=list(HealthCheck)
    )
    run_state_machine_as_test(lambda: Model(fs, client), settings=options)
