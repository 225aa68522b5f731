"""The application of `raftkv worker`. The cluster is in the variable TASKS_URL."""

import os

from tests.drills.programs.tasks import declare

tasks, _ = declare(os.environ["TASKS_URL"])
