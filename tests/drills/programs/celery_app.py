"""The application of `celery worker`, with the retry that the guide asks for behind a load balancer."""

from tests.e2e.celery_tasks import APP

APP.conf.broker_transport_options = {"retry_on_timeout": True}
