"""`python -m tests.backup.continuous.simulation --seeds N --first K`. It exits with 1 if any seed breaks a rule."""

import argparse
import sys
from collections import Counter

from tests.backup.continuous.simulation.checker import Violation
from tests.backup.continuous.simulation.deploys import Deploys
from tests.backup.continuous.simulation.life import Life


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seeds", type=int, default=100)
    parser.add_argument("--first", type=int, default=0)
    parser.add_argument("--trace", action="store_true", help="print each request and event")
    parser.add_argument("--take-over", action="store_true", help="simulate overlapping deploys with that setting")
    options = parser.parse_args()
    failed, requests = 0, Counter()
    for seed in range(options.first, options.first + options.seeds):
        life = (Deploys if options.take_over else Life)(seed, sys.stdout if options.trace else None)
        try:
            life.run()
        except Violation as violation:
            failed += 1
            sys.stdout.write(f"seed {seed}: {violation}\n")
        requests += life.store.counts
    sys.stdout.write(f"requests: {dict(requests.most_common())}\n{options.seeds - failed} passed, {failed} failed\n")
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main())
