"""The task of `competing_tasks`, for `raftkv worker`. The cluster is in the variable RAFTKV_SERVER."""

import os

import raftkv
from tests.compat.competing_tasks import declare

tasks, record = declare(raftkv.connect(os.environ["RAFTKV_SERVER"]))
