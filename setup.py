"""Makes an editable installation include the `data_files` of `setup.cfg`, which has the rest of the configuration."""

from setuptools import Distribution, setup


class WithEditableData(Distribution):
    """An editable build asks for `has_data`, which setuptools does not define."""

    has_data = Distribution.has_data_files


setup(distclass=WithEditableData)
