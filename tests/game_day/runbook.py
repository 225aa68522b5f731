"""Ties a function to the numbered steps below one heading of the manual.

The function names each step by a few of its words, in `page.step("…")`. It says where the step's commands run, and does
by itself only what the step asks for in prose. Invariant: it takes every step in order, and runs or skips each command.
"""

import functools
import inspect
import re
from contextlib import suppress
from dataclasses import dataclass

from raftkv.support.polling import poll
from tests.game_day.machines import Finding
from tests.game_day.pages import OPERATIONS, section, steps_in
from tests.waiting import DEADLINE_SECONDS

RUNBOOKS = []
CONFIRMED = {"prod/operator.toml": "prod/operator.toml --yes"}
"""The replacement for a command that asks only on a terminal."""


@dataclass(frozen=True)
class Runbook:
    page: str
    heading: str
    function: object

    def __str__(self):
        return f"{self.page}, {self.heading}"

    def steps(self):
        return steps_in(section(OPERATIONS / self.page, self.heading))

    def phrases(self):
        """Return the words by which the function names the steps."""
        return re.findall(r'\bpage\.step\(\s*"([^"]+)"', inspect.getsource(self.function))


def runbook(page, heading):
    """Decorate a function of `(day, page, …)`. Its callers omit `page`."""

    def decorate(function):
        book = Runbook(page, heading, function)
        RUNBOOKS.append(book)

        @functools.wraps(function)
        def follow(day, *arguments, **options):
            reader = Reader(day, book)
            result = function(day, reader, *arguments, **options)
            reader.finish()
            return result

        return follow

    return decorate


def examples(**machines):
    """Return the replacements that put `machines` in the place of the pages' nodes, such as n1 at 10.0.0.1."""
    names = {name: machine.name for name, machine in machines.items()}
    return names | {f"10.0.0.{name[1:]}": machine.host for name, machine in machines.items()}


def replace_examples(script, replacements):
    pattern = "|".join(map(re.escape, sorted(replacements, key=len, reverse=True)))
    return re.sub(rf"(?<!\w)(?:{pattern})(?!\w)", lambda found: replacements[found[0]], script)


class Reader:
    """One pass through a runbook. `replacements` has the real values of its examples."""

    def __init__(self, day, book):
        self.day, self.book, self.replacements = day, book, {}
        self._steps, self._taken, self._is_left = book.steps(), [], False

    def step(self, phrase):
        """Return the next step, which must have these words."""
        step = self._steps[len(self._taken)]
        assert phrase in step.prose, f'{self.book}: step {len(self._taken) + 1} lacks "{phrase}"'
        self._taken.append(OpenStep(self, step))
        self.day.note(f"== {self.book}, step {len(self._taken)}: {phrase}")
        return self._taken[-1]

    def leave(self):
        """Omit the remaining steps, because the current one sends the reader to another runbook."""
        self._is_left = True

    def finish(self):
        assert self._is_left or len(self._taken) == len(self._steps), f"{self.book} has more steps"
        forgotten = [number for number, step in enumerate(self._taken, 1) if step.is_pending]
        assert not forgotten, f"{self.book}: the commands of steps {forgotten} were neither run nor skipped"


class OpenStep:
    """A step that the reader has reached."""

    def __init__(self, reader, step):
        self._reader, self._day = reader, reader.day
        self._script = step.script
        self.is_omitted = any(words in step.prose for words in self._day.omitted)
        self.is_pending = bool(self._script)

    def run(self, machine=None, *, replacing=(), **options):
        """Run the commands on `machine`, or else as the operator, and return their output."""
        assert self._script, "the step has no commands"
        self.is_pending = False
        if self.is_omitted:
            return ""
        replacements = {"s3://backups/raftkv": self._day.location}
        replacements |= self._reader.replacements | dict(replacing)
        return self._day.terminal.run(replace_examples(self._script, replacements), machine, **options)

    def run_on(self, machines, **options):
        """Run the commands on each of these machines, which may be none."""
        self.is_pending = False
        for machine in machines:
            self.run(machine, **options)

    def run_for(self, machines):
        """Repeat the operator's commands, which show n1, for each of these machines."""
        self.run_with(examples(n1=machine) for machine in machines)

    def run_with(self, variants):
        """Run the operator's commands once with each of these replacements, which may be none."""
        self.is_pending = False
        for replacements in variants:
            self.run(replacing=replacements)

    def repeat_until_it_passes(self):
        def passes():
            with suppress(Finding):
                self.run()
                return True
            return False

        if not poll(passes, DEADLINE_SECONDS, 1):
            self.run()  # for its finding

    def skip(self, reason):
        self.is_pending = False
        self._day.note(f"skipped: {reason}")
