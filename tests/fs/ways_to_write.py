"""The ways in which programs write files. Each takes an fsspec file system, a path, and the text to store.

`python -m tests.fs.ways_to_write URL TEXT GROUP` runs one group, each way with its own path below URL.
"""

import bz2
import contextlib
import csv
import gzip
import io
import json
import lzma
import pickle
import shutil
import sys
import tarfile
import zipfile
from xml.etree import ElementTree as ET

import fsspec

TIME = (2020, 1, 1, 0, 0, 0)
LEFT_OPEN = []


def in_block(opener, write):
    """A way that calls `write(file, text)` in a ``with`` block on `opener(fs, path)`."""

    def run(fs, path, text):
        with opener(fs, path) as file:
            write(file, text)

    return run


def text_file(fs, path):
    return fs.open(path, "w")


def binary_file(fs, path):
    return fs.open(path, "wb")


def write_text(file, text):
    file.write(text)


def write_bytes(file, text):
    file.write(text.encode())


def add_to_zip(archive, text):
    archive.writestr(zipfile.ZipInfo("member", TIME), text)


def add_to_tar(archive, text):
    member = tarfile.TarInfo("member")
    member.size = len(text)
    archive.addfile(member, io.BytesIO(text.encode()))


def open_until_the_end(fs, path, text):
    LEFT_OPEN.append(text_file(fs, path))
    LEFT_OPEN[-1].write(text)


def in_a_cycle(fs, path, text):
    holder = [text_file(fs, path)]
    holder.append(holder)
    holder[0].write(text)


def standard_library():
    return {
        "with.txt": in_block(text_file, write_text),
        "closing.txt": in_block(lambda fs, path: contextlib.closing(text_file(fs, path)), write_text),
        "write.txt": lambda fs, path, text: text_file(fs, path).write(text),
        "write.bin": lambda fs, path, text: binary_file(fs, path).write(text.encode()),
        "writelines.txt": lambda fs, path, text: text_file(fs, path).writelines([text, "\n", text]),
        "print.txt": lambda fs, path, text: print(text, file=text_file(fs, path)),
        "append.txt": lambda fs, path, text: fs.open(path, "a").write(text),
        "wrapper.txt": lambda fs, path, text: io.TextIOWrapper(binary_file(fs, path), "utf-16-le").write(text),
        "buffered.bin": lambda fs, path, text: io.BufferedWriter(binary_file(fs, path)).write(text.encode()),
        "copy.bin": lambda fs, path, text: shutil.copyfileobj(io.BytesIO(text.encode()), binary_file(fs, path)),
        "global.txt": open_until_the_end,
        "cycle.txt": in_a_cycle,
        "dump.json": lambda fs, path, text: json.dump({"text": text}, text_file(fs, path)),
        "with.json": in_block(text_file, lambda file, text: json.dump([text], file)),
        "rows.csv": lambda fs, path, text: csv.writer(fs.open(path, "w", newline="")).writerows([[text, 1], [2, 3]]),
        "dump.pickle": lambda fs, path, text: pickle.dump({"text": text}, binary_file(fs, path)),
        "tree.xml": lambda fs, path, text: ET.ElementTree(ET.Element("a", b=text)).write(binary_file(fs, path)),
        "with.gz": in_block(lambda fs, path: gzip.open(binary_file(fs, path), "wt"), write_text),
        "dropped.gz": lambda fs, path, text: gzip.open(binary_file(fs, path), "wt").write(text),
        "option.gz": in_block(lambda fs, path: fs.open(path, "w", compression="gzip"), write_text),
        "dropped-option.gz": lambda fs, path, text: fs.open(path, "w", compression="gzip").write(text),
        "with.bz2": in_block(lambda fs, path: bz2.open(binary_file(fs, path), "wb"), write_bytes),
        "with.xz": in_block(lambda fs, path: lzma.open(binary_file(fs, path), "wb"), write_bytes),
        "with.zip": in_block(lambda fs, path: zipfile.ZipFile(binary_file(fs, path), "w"), add_to_zip),
        "dropped.zip": lambda fs, path, text: add_to_zip(zipfile.ZipFile(binary_file(fs, path), "w"), text),
        "with.tar": in_block(lambda fs, path: tarfile.open(fileobj=binary_file(fs, path), mode="w"), add_to_tar),
        "with.tar.gz": in_block(lambda fs, path: tarfile.open(fileobj=binary_file(fs, path), mode="w:gz"), add_to_tar),
    }


def data_libraries():
    import duckdb
    import numpy as np
    import pandas as pd
    import pyarrow as pa
    import pyarrow.csv
    import pyarrow.feather
    import pyarrow.parquet

    def frame(text):
        return pd.DataFrame({"text": [text]})

    def table(text):
        return pa.table({"text": [text]})

    def url_of(fs, path):
        return fs.unstrip_protocol(path).removeprefix("file://")  # pandas would pass that scheme to urllib

    def sql(statement):
        def run(fs, path, text):
            with duckdb.connect(config={"threads": 1}) as database:
                database.register_filesystem(fs)
                database.execute("CREATE TABLE t AS SELECT ? AS text", [text])
                database.execute(statement.format(fs.unstrip_protocol(path)))

        return run

    return {
        "numpy.npy": lambda fs, path, text: np.save(binary_file(fs, path), np.array([text])),
        "numpy.npz": lambda fs, path, text: np.savez(binary_file(fs, path), member=np.array([text])),
        "numpy.txt": lambda fs, path, text: np.savetxt(binary_file(fs, path), np.arange(len(text) % 100)),
        "pandas-url.csv": lambda fs, path, text: frame(text).to_csv(url_of(fs, path)),
        "pandas-url.parquet": lambda fs, path, text: frame(text).to_parquet(url_of(fs, path)),
        "pandas.csv": lambda fs, path, text: frame(text).to_csv(text_file(fs, path)),
        "pandas.json": lambda fs, path, text: frame(text).to_json(text_file(fs, path)),
        "pandas.parquet": lambda fs, path, text: frame(text).to_parquet(binary_file(fs, path)),
        "arrow-path.parquet": lambda fs, path, text: pa.parquet.write_table(table(text), path, filesystem=fs),
        "arrow.parquet": lambda fs, path, text: pa.parquet.write_table(table(text), binary_file(fs, path)),
        "arrow.feather": lambda fs, path, text: pa.feather.write_feather(table(text), binary_file(fs, path)),
        "arrow.csv": lambda fs, path, text: pa.csv.write_csv(table(text), binary_file(fs, path)),
        "duckdb.csv": sql("COPY t TO '{}'"),
        "duckdb.parquet": sql("COPY t TO '{}'"),
        "duckdb-export": sql("EXPORT DATABASE '{}'"),
    }


if __name__ == "__main__":
    url, word, group = sys.argv[1:]
    file_system, folder = fsspec.url_to_fs(url)
    for name, way in globals()[group]().items():
        way(file_system, f"{folder}/{name}", word * 20_000)
