"""A Django site with tasks, a schedule and a lock. It needs Django 6, or Django 5.2 with django-tasks.

Start a cluster with ``raftkv cluster start``. Then, in this directory::

    export DJANGO_SETTINGS_MODULE=settings
    python -m django migrate --run-syncdb
    raftkv worker worker:tasks --drain-timeout 30 &
    python -m django runserver &
    curl -d cents=250 -d note=rent localhost:8000/accounts/ada/deposits
    curl localhost:8000/accounts/ada
"""

import os

RAFTKV_URL = os.environ.get("RAFTKV_URL", "raftkv://127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003")

TASKS = {
    "default": {
        "BACKEND": "raftkv.tasks.django.Backend",
        "OPTIONS": {
            "url": RAFTKV_URL,
            "retries": 5,
            "timeout": 60,
            "tasks": {"bank.tasks.audit": {"limit": 1}},
        },
    }
}

DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": os.environ.get("BANK_DB", "bank.sqlite3")}}
INSTALLED_APPS = ["bank"]
ROOT_URLCONF = "bank.urls"
ALLOWED_HOSTS = ["localhost", "127.0.0.1"]
SECRET_KEY = "for this example only"
