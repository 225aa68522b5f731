"""Django's cache, django-redis, Flask-Caching and django-cacheops. A payload arrives if it is read back."""

from functools import partial

from tests.e2e.programs.delivery.load import receive

_TIMEOUT_SECONDS = 600


def _with_django(backend, url, load):
    from django.conf import settings
    from django.core.cache import cache

    settings.configure(CACHES={"default": {"BACKEND": backend, "LOCATION": url}})
    for batch in load.batches():
        cache.set_many(dict(batch), _TIMEOUT_SECONDS)
    for number, text in cache.get_many(range(load.count)).items():
        receive(number, text)


with_django = partial(_with_django, "django.core.cache.backends.redis.RedisCache")
with_django_redis = partial(_with_django, "django_redis.cache.RedisCache")


def with_flask_caching(url, load):
    from flask import Flask
    from flask_caching import Cache

    cache = Cache(Flask(__name__), config={"CACHE_TYPE": "RedisCache", "CACHE_REDIS_URL": url})
    for batch in load.batches():
        cache.set_many({str(number): text for number, text in batch}, _TIMEOUT_SECONDS)
    for number, text in enumerate(cache.get_many(*map(str, range(load.count)))):
        receive(number, text)


def with_cacheops(url, load):
    import django
    from django.conf import settings

    settings.configure(
        INSTALLED_APPS=["django.contrib.contenttypes", "django.contrib.auth", "cacheops"],
        DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
        CACHEOPS_REDIS=url,
        CACHEOPS={"auth.*": {"ops": "all", "timeout": _TIMEOUT_SECONDS}},
    )
    django.setup()
    from cacheops import cached_as
    from django.contrib.auth.models import Group

    unread = {}
    page = cached_as(Group)(lambda number: unread.pop(number, None))
    for batch in load.batches():
        unread.update(batch)
        for number, _ in batch:
            page(number)
    for number in range(load.count):
        receive(number, page(number))
