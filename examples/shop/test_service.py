"""Each test starts the app on an empty etcd, which corum's pytest plugin provides."""

from collections.abc import Iterator

import pytest
from fastapi.testclient import TestClient
from service import app

import corum


@pytest.fixture
def web(etcd_client: corum.Client) -> Iterator[TestClient]:
    etcd_client.put("shop/config/prices/tea", "4")
    with TestClient(app) as started:
        yield started


def test_orders_get_consecutive_numbers(web: TestClient) -> None:
    assert [web.post("/orders/tea").json() for _ in range(2)] == [1, 2]
    assert web.get("/orders/2").json() == {"item": "tea", "price": 4}


def test_an_item_without_a_price_is_not_sold(web: TestClient) -> None:
    assert web.post("/orders/coffee").status_code == 404
    assert web.get("/orders/1").status_code == 404
