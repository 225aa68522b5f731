"""Fuzz targets for every parser of external input. See `python -m tests.fuzz --help`."""
