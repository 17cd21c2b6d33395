"""Places orders through etcd's JSON gateway. A retry takes its own first attempt for a rival's."""

import os
import time

import etcd3gw
from etcd3gw.exceptions import Etcd3Exception


def place(etcd, order):
    while True:
        try:
            return etcd.create(f"/orders/{order}", "placed")
        except Etcd3Exception:
            time.sleep(1)


def test_new_orders_are_accepted():
    etcd = etcd3gw.client(host=os.environ["ETCD_HOST"], api_path="/v3/", timeout=3)
    for order in range(20):
        assert place(etcd, order), "a new order was refused"
