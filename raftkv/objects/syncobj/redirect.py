"""Importing this module makes every later import of `pysyncobj` in this process give raftkv's classes.

Only the launcher imports it. It works by import, because that is all that multiprocessing's fork server can preload.
"""

from __future__ import annotations

import sys

import pysyncobj

from raftkv.objects.syncobj import SyncObj, SyncObjConf, batteries, replicated, replicated_sync

pysyncobj.SyncObj = pysyncobj.syncobj.SyncObj = SyncObj
pysyncobj.SyncObjConf = pysyncobj.syncobj.SyncObjConf = pysyncobj.config.SyncObjConf = SyncObjConf
pysyncobj.replicated, pysyncobj.replicated_sync = replicated, replicated_sync
# The original batteries look up their own names to call `super`, so their module must stay as it is.
sys.modules["pysyncobj.batteries"] = pysyncobj.batteries = batteries
