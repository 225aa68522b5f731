"""pandas, pyarrow and zarr use the file system unchanged."""

import re
import runpy
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.long


@pytest.fixture
def frame():
    """A table of about a megabyte."""
    import pandas as pd

    return pd.DataFrame({"n": range(60_000), "x": [n / 7 for n in range(60_000)], "city": ["Oslo", "東京"] * 30_000})


@pytest.mark.exhaustive
def test_pandas_round_trips(frame, fs, url):
    """Parquet and plain and compressed CSV come back as they were written, also as of a checkpoint."""
    import pandas as pd

    frame.to_parquet(f"{url}/reports/q3.parquet")
    fs.checkpoint("/reports", "v1")
    few = frame.head(100).drop(columns="x")
    few.to_parquet(f"{url}/reports/q3.parquet")
    assert pd.read_parquet(f"{url}/reports/q3.parquet").equals(few)
    assert pd.read_parquet(f"{url}/reports/q3.parquet", storage_options={"checkpoint": "v1"}).equals(frame)
    for name in ("q3.csv", "q3.csv.gz", "q3.csv.zip"):
        few.to_csv(f"{url}/reports/{name}", index=False)
        assert pd.read_csv(f"{url}/reports/{name}").equals(few)


def test_the_guide_runs(url, tmp_path):
    """Its Python blocks run in order, and their assertions hold. Only the addresses are changed."""
    text = (Path(__file__).parents[2] / "docs/guides/file-system.md").read_text(encoding="utf-8")
    program = "\n".join(re.findall(r"^```python\n(.*?)^```$", text, re.MULTILINE | re.DOTALL))
    nodes = "127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003"
    assert program.count(nodes) == program.count("://") == 2
    (tmp_path / "guide.py").write_text(program.replace(nodes, url.removeprefix("raftfs://")), encoding="utf-8")
    runpy.run_path(str(tmp_path / "guide.py"))


@pytest.mark.exhaustive
def test_a_partitioned_dataset_appears_together(frame, fs, other):
    """pyarrow's own threads write within the transaction."""
    import pyarrow as pa
    import pyarrow.dataset as ds

    table = pa.Table.from_pandas(frame)
    with fs.transaction:
        ds.write_dataset(
            table, "/data", filesystem=fs, format="parquet", partitioning=["city"], partitioning_flavor="hive"
        )
        assert not other.exists("/data")
    dataset = ds.dataset("/data", filesystem=other, partitioning="hive")
    assert len(dataset.files) == 2
    assert dataset.to_table().sort_by("n").to_pydict() == table.to_pydict()
    assert dataset.count_rows(filter=ds.field("city") == "東京") == 30_000


@pytest.mark.exhaustive
def test_a_zarr_array_round_trips(url):
    """zarr writes its chunks concurrently into directories that do not exist yet."""
    import numpy as np
    import zarr

    values = np.arange(40_000).reshape(200, 200)
    for _ in range(2):
        zarr.create_array(f"{url}/a.zarr", data=values, chunks=(25, 25), overwrite=True)
    assert (zarr.open_array(f"{url}/a.zarr", mode="r")[:] == values).all()


@pytest.mark.exhaustive
def test_zarr_accepts_the_store():
    """zarr's suite for stores passes."""
    suite = Path(__file__).with_name("zarr_suite.py")
    command = [sys.executable, "-m", "pytest", "-q", "-o", "asyncio_mode=auto", str(suite)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout
