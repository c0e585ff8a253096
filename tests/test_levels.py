"""The mark `rows` gives each row of a test its level, and loses none."""

import pytest

from tests import levels


@pytest.fixture
def collect(pytester):
    """Return a function that lists the rows, a to f, which a marker expression selects."""

    def letters(keywords, expression):
        pytester.makeini("[pytest]\nmarkers =\n rows\n thorough\n conformance")
        pytester.makepyfile(f"""
            import pytest
            @pytest.mark.rows({keywords})
            @pytest.mark.parametrize("letter", list("abcdef"))
            def test_it(letter): pass
        """)
        options = ["--collect-only", "--disable-plugin-autoload", "--assert=plain", "-m", expression]
        [finish] = pytester.inline_run(*options, plugins=[levels]).getcalls("pytest_collection_finish")
        return "".join(item.callspec.id for item in finish.session.items)

    return letters


@pytest.mark.conformance
@pytest.mark.parametrize(
    ("keywords", "quick", "ci", "nightly"),
    [
        ("quick=2", "ab", "abcdef", ""),
        ("quick=1, ci=slice(0, None, 3)", "a", "ad", "bcef"),
        ("ci={'letter': ['e']}", "e", "e", "abcdf"),
    ],
)
def test_each_level_gets_its_rows(collect, keywords, quick, ci, nightly):
    assert collect(keywords, "not thorough and not conformance") == quick
    assert collect(keywords, "not conformance") == ci
    assert collect(keywords, "conformance") == nightly


@pytest.mark.conformance
def test_a_value_that_no_row_has_is_an_error(collect, capsys):
    assert collect("ci={'letter': ['z']}", "") == ""
    assert "test_it has no row with letter='z'" in capsys.readouterr().out
