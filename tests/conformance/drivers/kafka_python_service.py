"""Stands in for `test.service` of kafka-python's repository: its tests use a broker that runs already."""
import unittest.mock

import pytest


def ExternalService(host, port):  # noqa: N802
    return unittest.mock.Mock(host=host, port=port)


class SpawnedService:
    def __init__(self, *_, **__):
        pytest.skip("it starts an Apache Kafka of its own")
