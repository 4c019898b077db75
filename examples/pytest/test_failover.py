"""Tests of a small application against failovers. Install pytest and redis, and run `pytest` in this directory."""

from concurrent.futures import ThreadPoolExecutor

import redis

from conftest import Sandbox


class Shop:
    """The application: a plain client, which knows nothing of redis-raft and handles no error."""

    def __init__(self, url: str) -> None:
        self.client = redis.Redis.from_url(url, socket_timeout=30)

    def order(self) -> int:
        """Gives an order the next number, and queues it for shipping."""
        number = self.client.incr("orders")
        self.client.lpush("to-ship", number)
        return number

    def ship(self) -> int:
        """Waits for the oldest order, and takes it from the queue."""
        _, number = self.client.brpop(["to-ship"])
        return int(number)


def test_a_waiting_worker_gets_the_order_that_follows_a_failover(sandbox: Sandbox) -> None:
    shop = Shop(sandbox.url)
    with ThreadPoolExecutor() as background:
        shipped = background.submit(shop.ship)
        sandbox.run("kill-leader")
        number = shop.order()
        assert shipped.result() == number


def test_no_order_is_lost_or_doubled_while_the_leader_is_killed(sandbox: Sandbox) -> None:
    shop = Shop(sandbox.url)
    numbers = [shop.order()]
    with ThreadPoolExecutor() as background:
        failover = background.submit(sandbox.run, "kill-leader")
        while not failover.done():
            numbers.append(shop.order())
        failover.result()
    numbers.append(shop.order())

    assert numbers == list(range(1, len(numbers) + 1))
    assert [shop.ship() for _ in numbers] == numbers
    assert shop.client.llen("to-ship") == 0
