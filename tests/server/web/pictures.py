"""Takes the manual's pictures of the web console: `python -m tests.server.web.pictures`.

It needs Pillow, which makes the files small, and the font Inter (Debian: fonts-inter). The
latencies are real, so run it on an idle machine.
"""

import contextlib
import io
import itertools
import math
import tempfile
import threading
import time
from pathlib import Path

import redis
from PIL import Image
from tests.server.web.browser import open_browser
from tests.server.web.site import contend, port_of, running_cluster

PICTURES = Path(__file__).parents[3] / "docs" / "pictures"
CHARTED_S = 28
OUTAGE_S = 4
MAX_HEIGHT = 1180


def fill(client):
    with client.pipeline(transaction=False) as pipeline:
        for number in range(1, 13):
            fields = {"name": "Ada Lovelace", "city": "Zürich", "plan": "team", "orders": number}
            pipeline.hset(f"shop:user:{number}", mapping=fields | {"avatar": b"\x89PNG\r\x1a\0"})
            pipeline.rpush(f"shop:cart:{number}", "tea", "cups")
        pipeline.zadd("shop:bestsellers", {"tea": 412, "cups": 97, "kettle": 31})
        pipeline.hset("shop:settings", mapping={"currency": "CHF", "motto": "Grüezi", "open": 1})
        pipeline.hset("shop:settings", "logo", b"\x89PNG\x1a\0\0")
        pipeline.sadd("shop:tags", "green", "black")
        pipeline.execute()


def fill_locks(client):
    for number, host in enumerate(("app-1", "app-2", "app-3"), 1):
        own = f"{host}-{4100 + 37 * number}-{0x5F3A91 * number:08x}"
        contend(client, "scheduler", f"{own}:1 10.0.0.{number}:80", ttl_ms=10_000 + 900 * number)
        contend(client, "exports", f"{own}:2", ttl_ms=30_000 - 2_000 * number, limit=2)
    contend(client, "daily-report", f"{own}:3", ttl_ms=60_000)


def take_locks(browser, client, page):
    fill_locks(client)
    browser.driver.get(f"{page}#locks")
    browser.find(".lock", "scheduler")
    take(browser, "console-locks")


def send_load(address, name, stop):
    with redis.Redis(*address, client_name=name) as client:
        for step in itertools.count():
            with client.pipeline(transaction=False) as pipeline:
                for number in range(round(12 + 6 * math.sin(time.perf_counter() / 3))):
                    key = f"session:{(step + number) % 500}"
                    pipeline.get(key) if number % 3 else pipeline.set(key, "x" * 100, ex=600)
                pipeline.execute()
            if stop.wait(0.05):
                return


@contextlib.contextmanager
def under_load(address):
    stop = threading.Event()
    names = ("shop-1", "shop-2", "search", "worker")
    threads = [threading.Thread(target=send_load, args=(address, name, stop)) for name in names]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        stop.set()
        for thread in threads:
            thread.join()


def take(browser, name, *, width=1100, scheme="light", scale=1):
    browser.emulate(width=width, height=600, scheme=scheme)
    main = browser.find("main").rect
    height = min(MAX_HEIGHT, math.ceil(main["y"] + main["height"]))
    browser.emulate(width=width, height=height, scheme=scheme, scale=scale)
    picture = Image.open(io.BytesIO(browser.driver.get_screenshot_as_png())).convert("RGB")
    picture.quantize(256, Image.Quantize.MAXCOVERAGE).save(PICTURES / f"{name}.png", optimize=True)


def main():
    PICTURES.mkdir(exist_ok=True)
    with (
        tempfile.TemporaryDirectory() as directory,
        running_cluster(Path(directory)) as cluster,
        open_browser(directory) as browser,
    ):
        leader = cluster.leader()
        fill(cluster.redis(leader))
        page = f"http://{port_of(cluster, leader).address}/"
        with under_load(cluster.address(leader)):
            browser.driver.get(page)
            browser.find(".chart", "MiB")
            time.sleep(CHARTED_S)
            take(browser, "console-light", scale=2)
            take(browser, "console-dark", scheme="dark")
            cluster.kill(cluster.followers()[0])
            time.sleep(OUTAGE_S)
            browser.find(".badge", "no answer")
            take(browser, "console-phone", width=390)
            browser.click("nav a", "Members")
            browser.find("td", "leader")
            take(browser, "console-members")
        browser.driver.get(f"{page}#keys?prefix=shop:&key=shop:settings")
        browser.find("td", "CHF")
        browser.find(".names a")
        take(browser, "console-keys", scheme="dark")
        take_locks(browser, cluster.redis(leader), page)


if __name__ == "__main__":
    main()
