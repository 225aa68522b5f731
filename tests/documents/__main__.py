"""Regenerate the reference pages: `python -m tests.documents`, or `make docs`."""

from tests.documents.pages import GENERATED, REFERENCE, generate

for page in REFERENCE.glob("api-*.md"):
    if page.name not in GENERATED:
        page.unlink()
for name in GENERATED:
    (REFERENCE / name).write_text(generate(name), encoding="utf-8")
