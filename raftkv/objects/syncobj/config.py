"""The replacement for `pysyncobj.config`."""

from pysyncobj.config import FAIL_REASON, SERIALIZER_STATE

from raftkv.objects.syncobj.member import SyncObjConf

__all__ = ["FAIL_REASON", "SERIALIZER_STATE", "SyncObjConf"]
