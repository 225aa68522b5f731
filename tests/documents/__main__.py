"""Regenerate the reference pages: `python -m tests.documents`, or `make docs`."""

from tests.documents.pages import GENERATED, REFERENCE, generate

for name in GENERATED:
    (REFERENCE / name).write_text(generate(name), encoding="utf-8")
