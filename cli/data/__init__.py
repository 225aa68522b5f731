"""The commands that move keys between a cluster and files. `raftkv.admin.transfer` does the work.

::

    commands      `raftkv export` and `raftkv import FILE`
    details       the exact rules that `raftkv help` prints for them
    export_steps  what `export` shares with `backup export`
    input_file    opens and decompresses the input of an import
    output_file   checks and opens the destination of an export
    summary       prints the result of an import
    display       shows records as text
    dict_keys     shows the keys of a dict that are not strings
"""
