"""Finds a seed on which a planted bug is noticed, and prints the line for `seeds.py`."""

import argparse
import sys

from tests.planted_bugs.catalogue import BUGS


def passes(run, seed):
    try:
        run(seed)
    except Exception as error:  # noqa: BLE001 - any error makes the seed useless
        print(f"seed {seed} fails without the bug too: {error!r}")
        return False
    return True


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.planted_bugs", description=__doc__)
    parser.add_argument("bug", help="its id, as in the names of the tests", metavar="ID")
    parser.add_argument("--seeds", type=int, default=200, help="how many seeds are tried")
    parser.add_argument("--all", action="store_true", help="try them all, and count")
    options = parser.parse_args()
    if options.bug not in BUGS:
        parser.error("no such bug; these are planted:\n  " + "\n  ".join(BUGS))
    bug = BUGS[options.bug]
    found = []
    for seed in range(1, options.seeds + 1):
        failure = bug.failure_on(seed)
        if bug.is_found_by(failure) and passes(bug.run, seed):
            found.append(seed)
            if not options.all:
                break
        elif failure is not None:
            print(f"seed {seed}: {failure[:200]}")
    if not found:
        sys.exit(f"none of {options.seeds} seeds ends with {bug.symptom!r}")
    if options.all:
        print(f"found on {len(found)} of {options.seeds} seeds")
    print(f'tests/planted_bugs/seeds.py:\n    "{bug.id}": {found[0]},')


if __name__ == "__main__":
    main()
