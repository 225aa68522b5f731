"""fsspec's own suite for file systems."""

import pytest
from fsspec.tests import abstract

pytestmark = [pytest.mark.long, pytest.mark.sample(2)]


class Fixtures(abstract.AbstractFixtures):
    @pytest.fixture
    def fs(self, other):
        return other

    @pytest.fixture
    def fs_path(self):
        return "/suite"


class TestCopy(abstract.AbstractCopyTests, Fixtures):
    pass


@pytest.mark.exhaustive
class TestGet(abstract.AbstractGetTests, Fixtures):
    pass


@pytest.mark.exhaustive
class TestPut(abstract.AbstractPutTests, Fixtures):
    pass


class TestOpen(abstract.AbstractOpenTests, Fixtures):
    pass


class TestPipe(abstract.AbstractPipeTests, Fixtures):
    pass
