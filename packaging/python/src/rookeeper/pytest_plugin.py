"""Fixtures for pytest, which finds them when the package is installed."""

import sys
from collections.abc import Iterator
from typing import Any

import pytest

from . import Ensemble, Server


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line(
        "markers",
        "rookeeper(size, settings, port, admin_port): options of roo_server and roo_ensemble",
    )


def _options(request: pytest.FixtureRequest) -> dict[str, Any]:
    marker = request.node.get_closest_marker("rookeeper")
    if marker and marker.args:
        raise TypeError("the marker rookeeper only takes keywords, such as size=5")
    return dict(marker.kwargs) if marker else {}


@pytest.fixture
def roo_server(request: pytest.FixtureRequest) -> Iterator[Server]:
    """A new RooKeeper server for this test."""
    options = _options(request)
    # A marker on a module may be meant for both fixtures.
    options.pop("size", None)
    with Server(**options) as server:
        yield server
    # pytest shows this if the test has failed.
    sys.stderr.write(server.log)


@pytest.fixture
def roo_ensemble(request: pytest.FixtureRequest) -> Iterator[Ensemble]:
    """A new RooKeeper ensemble for this test, by default with three servers."""
    with Ensemble(**_options(request)) as ensemble:
        yield ensemble
    sys.stderr.write(ensemble.log)
