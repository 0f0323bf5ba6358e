"""The plugin inside other pytest runs."""

import subprocess
import sys

from support import SECONDS


def test_a_failure_shows_the_logs_also_under_xdist(pytester):
    pytester.makepyfile("""
        import pytest

        @pytest.fixture
        def rookery_settings():
            return {"log.level": "info"}

        def test_cluster(rookery_cluster):
            rookery_cluster.nodes[1].kill()
            assert False

        def test_broker(rookery_broker):
            assert "INFO" in rookery_broker.log()
    """)
    result = pytester.runpytest_subprocess("-n2", "-rP", timeout=2 * SECONDS)
    result.assert_outcomes(passed=1, failed=1)
    result.stdout.fnmatch_lines(["*Rookery node 1 is running*", "*INFO*", "*Rookery node 2 was ended by signal 9*"])
    result.stdout.no_fnmatch_line("*Rookery broker*")


def test_an_unrelated_run_is_unaffected(pytester):
    pytester.makepyfile("""
        def test_passes(request):
            assert request.fixturenames == ["request"]

        def test_fails():
            assert False
    """)
    program = "import rookery, pytest; pytest.main(['-W', 'error'])"
    result = pytester.run(sys.executable, "-c", program)
    result.assert_outcomes(passed=1, failed=1)
    result.stdout.no_fnmatch_line("*Rookery*")


def test_the_package_imports_neither_pytest_nor_slow_modules():
    program = "import sys, rookery; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", program], text=True).split()
    assert not {"pytest", "ssl", "email"} & set(loaded)
