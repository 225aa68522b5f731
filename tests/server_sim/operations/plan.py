"""Turns the script `operation [NAME [FAULT]]` into one for each command, fault and step. "any" stands for all."""

import os
from random import Random

STEP_MARK = "took the step"


def is_open(script):
    """Return whether `script` stands for several trials."""
    return script.startswith("operation") and len(script.split()) < 4


def trials(runner, seed, script, sample=None):
    """Return the scripts that `script` stands for, or a random `sample` of them for each command.

    Each command first runs without a fault, which shows its steps. If that fails, it is the command's only trial.
    """
    from tests.server_sim.operations import registry

    name, fault = (*script.split()[1:], "any", "any")[:2]
    rng = Random(f"{seed} {os.environ.get('TEST_ROTATION')}")  # CI moves the sample with the source
    operations, scripts = registry.operations(), []
    for one in sorted(operations) if name == "any" else [name]:
        faults = [each for each in operations[one].faults if fault in ("any", each)]
        plain = runner.run(seed, f"operation {one} none 0")
        steps = range(1, 1 + sum(STEP_MARK in line for line in plain.log))
        found = [f"operation {one} {each} {step}" for each in faults for step in steps]
        if plain.rule or not steps:
            found = [plain.script]
        scripts += rng.sample(found, min(sample, len(found))) if sample else found
    return scripts
