"""Runs a block of a page in bash, on one machine or as the operator.

bash hands each `raftkv` back to this module, which forks it, and each `systemctl`, which it carries out as the unit would.
"""

import os
import re
import subprocess
from pathlib import Path

from tests.game_day.machines import Finding
from tests.waiting import DEADLINE_SECONDS

STAND_INS = Path(__file__).with_name("stand_ins.sh")
_MOVED = re.compile(
    r"root@(?P<host>[\d.]+):/|(?P<own>(?<![\w/.}-])/(?=(?:etc|var/lib|opt)/raftkv))|s3://(?=backups/)|(?<![\w/.}-])/(?=backups/)"
)
_ELSEWHERE = re.compile(r"(?<![^\s<>])(?:/(?!dev/(?:null|urandom))|~/)\S*|\w+://\S*")
_SERVICE_COMMANDS = {
    "stop raftkv": (True, False, False),
    "disable --now raftkv": (True, False, False),
    "start raftkv": (False, True, True),
    "start --no-block raftkv": (False, True, False),
    "restart raftkv": (True, True, True),
}
"""Whether each stops the node, starts it, and waits until it is ready."""


def localize(script, root, home):
    """Move the paths of machines and backups below `root`. Refuse a script that names any other place."""

    def move(found):
        return f"{root}/hosts/{found['host']}/" if found["host"] else f"{home if found['own'] else root}/"

    script = script.replace("/opt/raftkv/bin/raftkv", "raftkv")
    elsewhere = _ELSEWHERE.findall(_MOVED.sub("moved/", script))
    assert not elsewhere, f"the game day has no stand-in for {elsewhere}"
    return _MOVED.sub(move, script)


class Terminal:
    """Every block runs in the directory that holds `prod/`, and with a new shell."""

    def __init__(self, day):
        self._day = day
        self._exchange = day.root / "exchange"
        self._exchange.mkdir()

    def raftkv(self, *words):
        """Run a command of the game day's own as the operator. Return its exit code and its output."""
        code, output = self._fork(words, self._day.root, {"RAFTKV_CONFIG": str(self._day.client_toml)})
        self._day.note(f"check: raftkv {' '.join(map(str, words))}", output)
        return code, output

    def run(self, script, machine=None, typed="", may_block=True):
        """Run a script, which must succeed, and return its output.

        `typed` answers its questions. Without `may_block`, `systemctl` does not wait until the node is ready.
        """
        day, screen, keyboard = self._day, self._exchange / "screen", self._exchange / "keyboard"
        place = machine.name if machine else "operator"
        day.note(f"{place}$ {script.strip()}")
        keyboard.write_text(typed)
        (requests, request_end), (reply_end, replies) = os.pipe(), os.pipe()
        variables = {"EXCHANGE": str(self._exchange), "REQUESTS": str(request_end), "REPLIES": str(reply_end)}
        if not machine and day.client_toml.exists():  # the deployment guide exports it
            variables["RAFTKV_CONFIG"] = str(day.client_toml)
        local = localize(script, day.root, machine.home if machine else day.root)
        with (
            screen.open("w") as output,
            keyboard.open() as answers,
            open(requests) as asked,
            open(replies, "w") as told,
        ):
            bash = subprocess.Popen(
                ["bash", "-c", f"{STAND_INS.read_text()}\n{local}"],
                cwd=day.root, env={"PATH": os.environ["PATH"], **variables},
                stdin=answers, stdout=output, stderr=output, pass_fds=(request_end, reply_end),
            )  # fmt: skip
            os.close(request_end)
            os.close(reply_end)
            for _ in asked:
                told.write(f"{self._answer(machine, may_block)}\n")
                told.flush()
        code, text = bash.wait(DEADLINE_SECONDS), screen.read_text()
        day.note(f"exit code {code}", text)
        if code:
            raise Finding(f"this exits with {code} on {place}:\n{script}\n{text}")
        return text

    def _answer(self, machine, may_block):
        directory, config, program, *words = (self._exchange / "request").read_text().split("\0")[:-1]
        (self._exchange / "output").write_text("")
        if program == "systemctl":
            _control_service(machine, words, may_block)
        elif words[0] == "node":  # in a terminal of its own
            self._day.start_copy(words, directory, config)
        else:
            variables = {**(machine.variables if machine else {}), "RAFTKV_CONFIG": config}
            return self._fork(words, directory, variables, self._exchange / "input", machine)[0]
        return 0

    def _fork(self, words, directory, variables, input_file=os.devnull, machine=None):
        output = self._exchange / "output"
        output.write_text("")
        child = (machine or self._day).installation.start(words, output, directory, variables, input_file)
        return child.wait(2 * DEADLINE_SECONDS), output.read_text()


def _control_service(machine, words, may_block):
    stops, starts, waits = _SERVICE_COMMANDS[" ".join(words)]
    if stops:
        machine.stop()
    if starts and not machine.is_running:
        machine.start()
    if waits and may_block:
        machine.wait_until_ready()
