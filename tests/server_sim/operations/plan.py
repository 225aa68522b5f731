"""Turns the script `operation [NAME [FAULT]]` into one for each command, fault and step. "any" stands for all."""

from random import Random

FAULTS = ("kill", "interrupt", "reset", "partition", "node-crash")
STEP_MARK = "took the step"


def is_open(script):
    """Return whether `script` stands for several trials."""
    return script.startswith("operation") and len(script.split()) < 4


def trials(runner, seed, script, sample=None):
    """Return the scripts that `script` stands for, or a random `sample` of them for each command.

    Each command first runs without a fault, which shows its steps. If that fails, it is the command's only trial.
    """
    from tests.server_sim.operations import catalog

    name, fault = (*script.split()[1:], "any", "any")[:2]
    names, faults = sorted(catalog.operations()) if name == "any" else [name], FAULTS if fault == "any" else [fault]
    scripts = []
    for outcome in sorted(
        runner.run_all((seed, f"operation {one} none 0") for one in names), key=lambda one: one.script
    ):
        steps = range(1, 1 + sum(STEP_MARK in line for line in outcome.log))
        found = [outcome.script.replace("none 0", f"{one} {step}") for one in faults for step in steps]
        if outcome.rule or not found:
            found = [outcome.script]
        scripts += Random(f"{seed} {outcome.script}").sample(found, min(sample, len(found))) if sample else found
    return scripts
