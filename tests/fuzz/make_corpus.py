"""Writes the valid encodings of every target into the corpus: `python -m tests.fuzz.make_corpus`.

Other files in the corpus are kept. They are inputs that found a bug, copied by hand from build/fuzz/findings and named
after it.
"""

from tests.fuzz.engine import CORPUS, corpus
from tests.fuzz.targets import TARGETS


def main() -> None:
    """Rewrite the numbered `valid-*` files of each target from its seeds."""
    for target in TARGETS.values():
        directory = CORPUS / target.name
        directory.mkdir(parents=True, exist_ok=True)
        for old in directory.glob("valid-*"):
            old.unlink()
        kept = corpus(target)
        for number, data in enumerate(target.seeds()):
            if data not in kept:
                (directory / f"valid-{number:02d}").write_bytes(data)
                kept.append(data)


if __name__ == "__main__":
    main()
