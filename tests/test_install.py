"""`make` installs with uv, from the index that the user has given to pip."""

from scripts.install import uv_environment


def test_uv_gets_the_index_that_pip_would_use():
    settings = (
        "install.index-url='https://a.example/simple?x=1'\nglobal.index-url='https://b.example'\nglobal.timeout='9'"
    )
    assert uv_environment(settings) == {"UV_DEFAULT_INDEX": "https://a.example/simple?x=1"}
