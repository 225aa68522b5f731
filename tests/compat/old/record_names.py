"""Records the public names of a release from 3.0.0 on."""

import lzma
import sys
from pathlib import Path

from tests.compat.names import public_names

if __name__ == "__main__":
    text = "".join(f"{line}\n" for line in sorted(public_names()))
    (Path(sys.argv[1]) / "names.txt.xz").write_bytes(lzma.compress(text.encode()))
