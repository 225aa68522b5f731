"""`raftkv fs`: the cluster's file system on the command line.

::

    commands    the commands
    transfers   copies files in and out, with a progress bar
"""
