import pytest
from support import leftovers

pytest_plugins = ["pytester"]


@pytest.fixture(autouse=True)
def scratch(tmp_path_factory, monkeypatch):
    """The TMPDIR of every test. No process or file may remain in it."""
    directory = tmp_path_factory.mktemp("scratch") / "tmp"
    directory.mkdir()
    monkeypatch.setenv("TMPDIR", str(directory))
    yield directory
    assert leftovers(directory) == []
