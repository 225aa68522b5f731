"""What ``raftkv worker worker:tasks`` runs: the site's tasks, and their schedules."""

from django.utils.module_loading import import_string

from raftkv.tasks.django import application, raftkv_task

tasks = application()
tasks.cron("*/2 * * * * *", raftkv_task(import_string("bank.tasks.audit")))
