"""The files that `setup.cfg` installs at the top of site-packages, for the interpreters that a launched program starts.

They are copies even in an editable installation, so reinstall after editing them.

::

    raftkv_children.pth  runs as any interpreter starts, and acts only if the launcher has set _RAFTKV_CHILDREN
    _raftkv_child.py     redirects `pysyncobj` there
"""
