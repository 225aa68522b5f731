"""django-cacheops. A third argument selects its "insideout" mode, which has other scripts."""

import sys

import django
from django.conf import settings

settings.configure(
    INSTALLED_APPS=["django.contrib.contenttypes", "django.contrib.auth", "cacheops"],
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
    CACHEOPS_REDIS=sys.argv[1],
    CACHEOPS={"auth.*": {"ops": "all", "timeout": 3600}},
    CACHEOPS_INSIDEOUT=len(sys.argv) > 3,
)
django.setup()


def main():
    from cacheops import cached_as, invalidate_all, invalidate_model
    from django.contrib.auth.models import Group
    from django.db import connection
    from django.test.utils import CaptureQueriesContext

    def with_queries(function):
        with CaptureQueriesContext(connection) as queries:
            return function(), len(queries)

    def name():
        return Group.objects.get(pk=1).name

    @cached_as(Group, lock=True)
    def count():
        return Group.objects.nocache().count()

    with connection.schema_editor() as editor:
        editor.create_model(Group)
    group = Group.objects.create(name="staff")
    assert [with_queries(name), with_queries(name)] == [("staff", 1), ("staff", 0)]
    assert [with_queries(count), with_queries(count)] == [(1, 1), (1, 0)]
    Group.objects.create(name="guests")
    assert [with_queries(name), with_queries(count)] == [("staff", 0), (2, 1)]
    group.name = "équipe"
    group.save()
    assert with_queries(name) == ("équipe", 1)
    for invalidate in (lambda: invalidate_model(Group), invalidate_all):
        invalidate()
        assert [with_queries(name), with_queries(name)] == [("équipe", 1), ("équipe", 0)]


main()
