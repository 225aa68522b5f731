"""The runbooks that change the default user's password and the cluster secret."""

from dataclasses import replace
from types import SimpleNamespace

from tests.server_sim.hosts import SECRET
from tests.server_sim.operations.operation import Runbook

OLD_PASSWORD, NEW_PASSWORD = "the old password", "the new password"
NEW_SECRET = b"the new secret of the simulated cluster"


class ChangePassword(Runbook, name="change-password"):
    def prepare(self):
        stage = self.stage
        stage.password = OLD_PASSWORD
        stage.password_file.write_text(OLD_PASSWORD)
        for host in stage.hosts:
            host.settings["password"] = OLD_PASSWORD.encode()
        stage.create_cluster()

    def steps(self):
        stage = self.stage
        stage.ask("ACL", "SETUSER", "default", f">{NEW_PASSWORD}")
        yield "adding the password"
        stage.password = NEW_PASSWORD
        yield "giving it to the programs"
        stage.password_file.write_text(NEW_PASSWORD)
        yield "replacing the operator's copy"
        for host in stage.hosts:
            host.settings["password"] = NEW_PASSWORD.encode()
            yield f"copying it to {host.name}"
        stage.restart(stage.hosts[0])

    def is_complete(self):
        stage = self.stage
        return not any(stage.call(host, "AUTH", OLD_PASSWORD) for host in stage.hosts)


class RotateSecret(Runbook, name="rotate-secret"):
    def prepare(self):
        for host in self.stage.hosts:
            self._install(host, SECRET)
        self.stage.create_cluster()

    def _install(self, host, secret):
        """Give the machine a file with `secret`, which its running node reads again."""
        (file := self.stage.root / f"{host.name}.secret").write_bytes(secret)

        def read():
            return replace(host.process.server._settings, secret=file.read_bytes(), called=str)

        host.settings |= {"secret": secret, "source": SimpleNamespace(files=[file], read=read)}

    def steps(self):
        stage = self.stage
        stage.secret_file.write_bytes(NEW_SECRET)
        yield "replacing the operator's copy"
        for host in stage.hosts:
            self._install(host, NEW_SECRET)
            yield f"copying it to {host.name}"
        stage.pause(2)
        for host in stage.hosts:
            stage.restart(host)
            yield f"restarting {host.name}"

    def is_complete(self):
        return all(host.process.settings["secret"] == NEW_SECRET for host in self.stage.hosts)

    def restore(self):
        """The machines are set up again from the operator's copy."""
        stage = self.stage
        stage.kill(*stage.hosts)
        for host in stage.hosts:
            self._install(host, stage.secret_file.read_bytes())
        stage.start(*stage.hosts)
        super().restore()
