"""The directory that the launcher puts on PYTHONPATH. Any Python that a launched program starts can import its files.

::

    sitecustomize.py    runs as such an interpreter starts, and takes this directory off its path again
    _raftkv_child.py    redirects `pysyncobj` there, or warns that it is the original
    _raftkv_path.py     passes this directory on to new processes without changing `os.environ`
"""
