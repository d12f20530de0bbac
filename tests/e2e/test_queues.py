"""Job queues in the metrics, the alert and `doctor`."""

import os
import re
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import celery
import pytest
import rq

from group_shapes import Group
from harness import PRODUCT, encode, redoubt_binary, wait_until
from machine import tool
from node_support import PASSWORD, SETTLE
from test_lib_node import packages
from test_prometheus import RULES, Prometheus
from web import request, scrape, with_http

pytestmark = pytest.mark.redoubt_only
LIBS = Path(__file__).parent / "libs"
ADMIN = f":{PASSWORD}"


def read(nodes, metric="waiting_jobs", login=None, by=("library", "db", "queue", "group")):
    """A queue metric of all these nodes, by some of its labels. No queue may appear twice."""
    found = []
    for node in nodes:
        for sample, number in scrape(node, login=login).items():
            if sample.startswith(f"redoubt_queue_{metric}{{"):
                labels = dict(re.findall(r'(\w+)="((?:[^"\\]|\\.)*)"', sample))
                found.append((" ".join(filter(None, map(labels.get, by))), number))
    if len(dict(found)) < len(found):
        raise OSError(f"a queue appears twice: {found}")
    return dict(found)


def wait_for(expected, nodes, *args, **options):
    def check():
        if (found := read(nodes, *args, **options)) != expected:
            raise OSError(str(found))
        return True

    wait_until(check, f"the metrics show {expected}", 2 * SETTLE, 0.3)


def send_tasks(url, *tasks):
    with celery.Celery(broker=url, set_as_current=False) as app:
        for queue, priority in tasks:
            app.send_task("celery_jobs.square", [2], queue=queue, priority=priority, ignore_result=True)


class Worker:
    def __init__(self, world, words, cwd=LIBS, **variables):
        self.log = (world.dir / f"worker-{len(world.others)}.log").open("w")
        self.process = subprocess.Popen(
            words, cwd=cwd, env={**os.environ, **variables}, stdout=self.log, stderr=self.log, start_new_session=True,
        )
        world.background(self)

    def close(self):
        if self.process.poll() is None:
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()
        self.log.close()


def celery_worker(world, url):
    words = [sys.executable, "-m", "celery", "-A", "celery_jobs", "worker", "--pool", "solo", "-Q", "celery,reports"]
    return Worker(world, [*words, "--without-mingle", "--without-gossip"], E2E_REDIS_URL=url)


def test_a_queue_is_named_only_to_who_may_read_it(world):
    users = ["user watcher on >w +info", "user shop on >s +info +llen %R~queue:shop"]
    users.append("user all on >a +info +llen +xlen %R~*")
    node = with_http(world).server(PRODUCT, f"requirepass {PASSWORD}", *users, password=PASSWORD)
    node.cmd("SADD", "queues", "shop", "private")
    node.cmd("LPUSH", "queue:private", '{"enqueued_at": 1}', "{}")
    node.cmd("XGROUP", "CREATE", "private-stream", "private-group", "$", "MKSTREAM")
    named = {"sidekiq db0 shop": 0, "sidekiq db0 private": 2, "stream db0 private-stream private-group": 0}
    assert read([node], login=ADMIN) == read([node], login="all:a") == named
    assert read([node], "oldest_job_age_seconds", ADMIN)["sidekiq db0 private"] > 1e9
    by_id = read([node], login=ADMIN, by=["id"])
    assert read([node], login="watcher:w", by=["id"]) == read([node], login="watcher:w", by=["queue", "group"]) == by_id
    assert "sidekiq db0 shop" in read([node], login="shop:s")
    for login in "watcher:w", "shop:s":
        assert "private" not in request(node.http, "/metrics", login=login).text
    assert node.cmd("ACL", "LOG") == []


def test_real_libraries_with_a_separator_or_prefix_of_their_own(world):
    node = with_http(world).server(PRODUCT)
    url = f"redis://{node.ip}:{node.port}"
    for db, separator in enumerate([":", "::", "-p-"]):
        with celery.Celery(broker=f"{url}/{db}", set_as_current=False) as app:
            app.conf.broker_transport_options = {"sep": separator}
            for priority in 0, 3, 9:
                app.send_task("celery_jobs.square", [2], queue="billing__mail", priority=priority, ignore_result=True)
    enqueue = f"import redis, rq; rq.Queue('low', connection=redis.from_url('{url}/3')).enqueue('rq_jobs.square', 2)"
    subprocess.run([sys.executable, "-c", enqueue], env={**os.environ, "RQ_KEY_PREFIX": "shop"}, check=True)
    wait_for({f"celery db{db} billing__mail": 3 for db in range(3)} | {"rq db3 shop:queue:low": 1}, [node])
    assert list(read([node], "oldest_job_age_seconds")) == ["rq db3 shop:queue:low"]


def test_the_position_of_a_capped_stream_moves_only_when_its_group_reads(world):
    node = with_http(world).server(PRODUCT)
    node.cmd("XGROUP", "CREATE", "orders", "billing", "$", "MKSTREAM")
    for _ in range(3):
        node.cmd("XADD", "orders", "MAXLEN", 1, "7-*", "a", 1)
    wait_for({"stream db0 orders billing": 0}, [node], "stream_position")
    node.cmd("XREADGROUP", "GROUP", "billing", "one", "STREAMS", "orders", ">")
    assert read([node], "stream_position") == {"stream db0 orders billing": 9}


def test_named_keys_count_and_reading_changes_nothing(world):
    node = with_http(world).server(PRODUCT, "queue-keys jobs:* outbox")
    node.cmd("RPUSH", "jobs:a", 1, 2)
    node.cmd("ZADD", "outbox", 1, "a")
    node.cmd("RPUSH", "unnamed", 1)
    waiter = node.raw()
    waiter.send(encode("BLPOP", "jobs:idle", 0))
    wait_for({"other db0 jobs:a": 0, "other db0 jobs:idle": 1, "other db0 outbox": 0}, [node], "blocked_workers")
    node.cmd("DEL", "jobs:a")
    node.cmd("CONFIG", "RESETSTAT")
    assert read([node]) == {"other db0 jobs:a": 0, "other db0 jobs:idle": 0, "other db0 outbox": 1}
    assert "keyspace_hits:0" in node.cmd("INFO", "stats")
    node.cmd("CONFIG", "SET", "queue-keys", "outbox")
    assert read([node]) == {"other db0 outbox": 1}


def test_doctor_names_orphaned_reply_lists_and_keeps_its_status(world):
    def doctor():
        words = [redoubt_binary(), "doctor", f"{node.ip}:{node.port}"]
        return subprocess.run(words, capture_output=True, text=True, timeout=SETTLE)

    node = world.server(PRODUCT)
    client = node.client(db=2)
    client.sadd("_kombu.binding.reply.celery.pidbox", "binding")
    before = doctor()
    for name in "ab":
        client.lpush(f"{name}.reply.celery.pidbox", "{}")
    after = doctor()
    assert "orphaned" not in before.stdout and before.returncode == after.returncode
    assert "2 orphaned Celery reply lists" in " ".join(after.stdout.split()) and "database 2" in after.stdout

    client.lpush("celeryev.1", "{}")
    client.sadd("_kombu.binding.celeryev", "#\x06\x16^.*$\x06\x16celeryev.1")
    assert "1 orphaned Celery event list" in doctor().stdout
    client.delete("celeryev.1", "_kombu.binding.celeryev")

    manual = (RULES.parents[1] / "docs/guide/queues.md").read_text()
    [line] = re.findall(r"^redoubt cli --login -n 0 --scan .*", manual, re.MULTILINE)
    line = line.replace("redoubt cli --login -n 0", f"{redoubt_binary()} cli -p {node.port} -n 2")
    subprocess.run(["sh", "-c", line], check=True, capture_output=True)
    assert client.keys() == ["_kombu.binding.reply.celery.pidbox"]


@pytest.mark.full
@pytest.mark.parametrize("shape", ["three", "shards"])
def test_real_queues_show_their_lengths_through_a_failover(world, shape):
    args = ["--spread", 5] if shape == "shards" else []
    group = Group(world, shape, *args, shards=2).start()
    crashed, entrance, _ = group.members()
    url = f"redis://:{PASSWORD}@{entrance.ip}:{entrance.port}"
    for db, count in (0, 500_000), (5, 500_000):
        cache = entrance.client(db=db, socket_timeout=SETTLE)
        for start in range(0, count, 5000):
            cache.mset({f"page:{number}": "x" for number in range(start, start + 5000)})
    js = shutil.copytree(LIBS / "js", world.dir / "js")
    (js / "node_modules").symlink_to(packages("E2E_NODE") / "node_modules")
    bullmq, sidekiq = ["node", "queue-work.mjs", f"{url}/3"], {"REDIS_URL": f"{url}/2"}

    send_tasks(f"{url}/0", ("celery", 0), ("celery", 5), ("celery", 9), ("reports", 0))
    for _ in range(4):
        rq.Queue("low", connection=entrance.client(db=1, decode_responses=False)).enqueue("rq_jobs.square", 2)
    subprocess.run(["ruby", LIBS / "sidekiq_jobs.rb", "5"], env={**os.environ, **sidekiq}, check=True)
    subprocess.run([*bullmq, "6"], cwd=js, check=True)
    events = entrance.client(db=5)
    events.xgroup_create("events", "audit", mkstream=True)
    for _ in range(7):
        events.xadd("events", {"a": 1})
    lengths = {
        "celery db0 celery": 3, "celery db0 reports": 1, "rq db1 low": 4, "sidekiq db2 mail": 5, "bullmq db3 video": 6,
        "stream db5 events audit": 7,
    }
    wait_for(lengths, group.running(), login=ADMIN)
    ages = read(group.running(), "oldest_job_age_seconds", ADMIN)
    assert ages.keys() == {name for name in lengths if "celery" not in name}
    assert all(0 < it < 600 for it in ages.values())
    ids = read(group.running(), login=ADMIN, by=["shard", "id"])

    crashed.kill9()
    wait_for(lengths, group.running(), login=ADMIN)
    assert read(group.running(), login=ADMIN, by=["shard", "id"]) == ids

    celery_worker(world, f"{url}/0")
    Worker(world, [sys.executable, "-m", "rq.cli", "worker", "--url", f"{url}/1", "low"])
    Worker(world, [tool("sidekiq"), "-r", "./sidekiq_jobs.rb", "-q", "mail", "-c", "1"], **sidekiq)
    Worker(world, bullmq, cwd=js)
    assert len(events.xreadgroup("audit", "one", {"events": ">"})) == 1
    reader = entrance.raw()
    reader.send(encode("SELECT", 5))
    reader.send(encode("XREADGROUP", "GROUP", "audit", "one", "BLOCK", 0, "STREAMS", "events", ">"))
    wait_for(dict.fromkeys(lengths, 0), group.running(), login=ADMIN)
    wait_for(dict.fromkeys(lengths, 1), group.running(), "blocked_workers", ADMIN)


@pytest.mark.full
@pytest.mark.parametrize("shape", ["three", "shards"])
def test_the_alert_fires_when_the_workers_stop_and_outlasts_a_failover(world, shape):
    group = Group(world, shape).start()
    master, entrance, _ = group.members()
    url = f"redis://:{PASSWORD}@{entrance.ip}:{entrance.port}/0"
    assert entrance.cmd("ACL", "SETUSER", "prometheus", "on", ">scrape", "+info") == "OK"
    # Each minute of the rules becomes eight seconds.
    rules = world.dir / "rules.yml"
    rules.write_text(re.sub(r"\b(\d+)m\b", lambda it: f"{8 * int(it[1])}s", RULES.read_text()))
    prometheus = Prometheus(world, group.machines, rules, ("prometheus", "scrape"))
    alert = 'ALERTS{alertname="RedoubtQueueNotDraining",alertstate="firing"}'

    worker = celery_worker(world, url)
    prometheus.wait("count(redoubt_queue_blocked_workers == 1) == 2")
    worker.close()
    prometheus.wait("sum(redoubt_queue_blocked_workers) == 0")
    send_tasks(url, ("celery", 0), ("celery", 0))
    [labels] = prometheus.wait(alert, 180)
    assert read([master], login=ADMIN, by=["id", "queue"])[f"{labels['queue']} celery"] == 2

    master.kill9()
    # By then the rule's shorter ranges hold only the new master's samples.
    prometheus.wait(f'count_over_time(redoubt_queue_waiting_jobs{{instance!~".*:{master.http}"}}[1h]) > 20', 120)
    assert prometheus.wait(alert, 1) == [labels]
    prometheus.wait('changes(ALERTS_FOR_STATE{alertname="RedoubtQueueNotDraining"}[1h]) == 0', 1)

    celery_worker(world, url)
    prometheus.wait(f"absent({alert})")
