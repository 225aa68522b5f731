"""The chains cover what they claim to."""

from itertools import chain, pairwise, product

import pytest

from tests.game_day.chains import FIRST_ONLY, LAST_ONLY, chains_of_each, chains_of_pairs
from tests.game_day.procedures import DATA_PROCEDURES, PROCEDURES


def test_each_ordered_pair_runs_once():
    chains = chains_of_pairs(list(DATA_PROCEDURES))
    assert sorted(chain.from_iterable(map(pairwise, chains))) == sorted(product(DATA_PROCEDURES, repeat=2))


@pytest.mark.parametrize("seed", range(5))
def test_each_procedure_runs_once_and_in_a_possible_place(seed):
    chains = chains_of_each(PROCEDURES, seed)
    assert sorted(chain.from_iterable(chains)) == sorted(PROCEDURES)
    assert not any(FIRST_ONLY in one[1:] or LAST_ONLY in one[:-1] for one in chains)
