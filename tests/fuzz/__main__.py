"""Fuzz one target, or all of them in turn::

    python -m tests.fuzz --target requests --seconds 60
    python -m tests.fuzz --all --seconds 60
    python -m tests.fuzz --all --seed 1 --inputs 1000

With atheris (`pip install atheris`), fuzzing is coverage-guided and each target gets its own process. Without it,
inputs are random mutations of the corpus. Failing inputs are saved in build/fuzz/findings/TARGET, and inputs that reach
new code in build/fuzz/found/TARGET. The exit code is 1 if an input failed.

`--seed` and `--inputs` do without atheris. Together they give the same inputs on every run.
"""

import argparse
import importlib.util
import subprocess
import sys
import traceback
from pathlib import Path
from random import Random, SystemRandom

BUILD = Path(__file__).resolve().parents[2] / "build" / "fuzz"

# The packages that atheris instruments. Coverage of the standard library would drown out theirs.
INSTRUMENTED = ["raftkv", "raftkv_cli"]


def main() -> int:
    """Parse the command line, and fuzz."""
    parser = argparse.ArgumentParser(prog="python -m tests.fuzz", description=(__doc__ or "").partition("::")[0])
    which = parser.add_mutually_exclusive_group(required=True)
    which.add_argument("--target", help="the name of one target")
    which.add_argument("--all", action="store_true", help="every target, one after the other")
    length = parser.add_mutually_exclusive_group()
    length.add_argument("--seconds", type=int, default=60, help="how long each target runs")
    length.add_argument("--inputs", type=int, help="how many inputs each target gets")
    parser.add_argument("--seed", type=int, help="the seed of the mutations (default: a new one)")
    parser.add_argument("--by-mutation", action="store_true", help="do without atheris")
    options = parser.parse_args()
    if options.seed is not None or options.inputs is not None or importlib.util.find_spec("atheris") is None:
        options.by_mutation = True
    if options.seed is None:
        options.seed = SystemRandom().getrandbits(64)
    return run_all(options) if options.all else fuzz(options)


def say(line: str) -> None:
    """Print a line."""
    sys.stdout.write(f"{line}\n")


def run_all(options: argparse.Namespace) -> int:
    """Run each target in its own process. Return 1 if any of them failed."""
    from tests.fuzz.targets import TARGETS

    arguments = [f"--seconds={options.seconds}" if options.inputs is None else f"--inputs={options.inputs}"]
    if options.by_mutation:
        arguments.append(f"--seed={options.seed}")
    broken = []
    for name in TARGETS:
        command = [sys.executable, "-m", "tests.fuzz", "--target", name, *arguments]
        if subprocess.run(command, check=False).returncode:
            broken.append(name)
    say(f"found something in {', '.join(broken)}: see {BUILD / 'findings'}" if broken else "nothing was found")
    return 1 if broken else 0


def fuzz(options: argparse.Namespace) -> int:
    """Fuzz one target in this process. atheris exits the process when it is done."""
    name, covered = options.target, not options.by_mutation
    if covered:
        import atheris

        with atheris.instrument_imports(include=INSTRUMENTED):
            from tests.fuzz import engine
            from tests.fuzz.targets import TARGETS
    else:
        from tests.fuzz import engine
        from tests.fuzz.targets import TARGETS
    if name not in TARGETS:
        say(f"there is no target {name}; there are {', '.join(TARGETS)}")
        return 2
    engine.quiet()
    target = TARGETS[name]
    findings = BUILD / "findings" / name
    if covered:
        engine.by_coverage(target, options.seconds, findings, BUILD / "found" / name)
        return 0
    say(f"{name}: atheris is not used, so inputs are made by changes to the corpus")
    inputs = engine.corpus(target) or target.seeds()
    for data in inputs:  # pay the costs of a first call now, so that they do not count towards a random input's limits
        target.run(data)
    go_on = engine.for_seconds(options.seconds) if options.inputs is None else lambda count: count < options.inputs
    count, broken = engine.by_mutation(target, inputs, Random(options.seed), go_on)
    say(f"{name}: repeat this run with --target {name} --seed {options.seed} --inputs {count}")
    if broken is None:
        return 0
    say(f"{name}: a property is broken by {engine.save(findings, broken)}")
    try:
        target.run(broken)
    except Exception:
        traceback.print_exc()
    return 1


if __name__ == "__main__":
    sys.exit(main())
