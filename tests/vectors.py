"""Where the data files of other projects are. tests/README.md says how to get them."""

import os
from pathlib import Path

VECTORS = Path(os.environ.get("RAFTKV_VECTORS") or Path(__file__).resolve().parents[1] / ".vectors")
