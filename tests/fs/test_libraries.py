"""pandas, pyarrow, zarr and DuckDB use the file system unchanged."""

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
    # The suite needs zarr's plugin, which addopts disables.
    command = [sys.executable, "-m", "pytest", "-q", "-o", "addopts=", "-o", "asyncio_mode=auto", str(suite)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout


@pytest.mark.exhaustive
def test_pandas_keeps_the_old_file_if_writing_fails(fs, url):
    """It closes the file from an ``__exit__`` of its own."""
    import pandas as pd

    fs.pipe("/q3.csv", b"old")
    with pytest.raises(UnicodeEncodeError):
        pd.DataFrame({"city": ["Oslo", "東京"]}).to_csv(f"{url}/q3.csv", encoding="ascii")
    assert fs.cat("/q3.csv") == b"old"


@pytest.mark.exhaustive
def test_zarr_reads_its_own_writes_in_a_transaction(fs, other):
    """It reads a chunk before it changes a part, in threads that have the caller's context."""
    import zarr

    array = zarr.create_array(zarr.storage.FsspecStore(_asynchronous(fs), path="/grid"), shape=(4,), dtype="i4")
    with fs.transaction:
        array[:2] = 1
        array[2:] = 2
        assert not other.exists("/grid/c/0")
    assert array[:].tolist() == [1, 1, 2, 2]


def _asynchronous(fs):
    from fsspec.implementations.asyn_wrapper import AsyncFileSystemWrapper

    return AsyncFileSystemWrapper(fs, asynchronous=True)


def test_duckdb_exports_and_imports_a_database(fs):
    """It never closes the files of the schema, and takes the text after ``raftfs://`` for a directory."""
    import duckdb

    fs.pipe("/kept", b"kept")
    offline = {"autoinstall_known_extensions": False, "autoload_known_extensions": False}
    with duckdb.connect(config=offline) as old, duckdb.connect(config=offline) as new:
        for database in (old, new):
            database.register_filesystem(fs)
        old.execute("create table sales as select range as id, range % 2 as part from range(100)")
        old.execute("export database 'raftfs:///dump'")
        new.execute("import database 'raftfs:///dump'")
        assert new.execute("select count(*) from sales").fetchone() == (100,)
        with pytest.raises((OSError, duckdb.Error), match="nodes of this cluster"):
            old.execute("copy sales to 'raftfs://sales' (partition_by (part), overwrite)")
    assert fs.cat("/kept") == b"kept"
