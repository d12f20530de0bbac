"""docs/guide/site-loss.md, with the page's commands. With `-s`, it prints the page's figures."""

import os
import random
import threading
import time

import pytest

from backup_support import RECOVERY, S3, ask_all
from harness import Raw, wait_until
from manual import Shell, blocks
from mock_s3 import MockS3
from network import Proxy
from test_recipes import WHOLE, wait_output

pytestmark = [pytest.mark.redoubt_only, pytest.mark.full, pytest.mark.root]
KEYS = int(os.environ.get("E2E_SITE_KEYS", 20_000))
VALUE_BYTES = 200
# Seconds each way, to the store.
DISTANCE = 0.04


class Site:
    def __init__(self, world, name, variables, is_rehearsal=False):
        self.shells = [Shell(world, world.dir / f"{name}-{number}") for number in range(3)]
        addresses = {f"10.{1 + is_rehearsal}.0.{number}": shell.ip for number, shell in enumerate(self.shells, 1)}
        heading = "Rehearse, or make a staging copy" if is_rehearsal else "Recover"
        steps = [step.body for step in blocks("docs/guide/site-loss.md", heading, **addresses, **{"\n   ": "\n"})]
        if is_rehearsal:
            self.node, self.status, self.restore = steps
        else:
            self.list, self.node, founding, self.restore, self.hand_over = steps
            self.start_empty, self.status = founding.strip().splitlines()
        self.password = "staging-secret" if is_rehearsal else "secret"
        self.shell = self.shells[0]
        for shell in self.shells:
            shell.environment |= variables

    def start(self, has_backup=False):
        for shell in self.shells:
            shell.start(self.node)
        if has_backup:
            wait_output(self.shell, self.start_empty, "have founded an empty group")
        wait_output(self.shell, self.status, WHOLE)
        return self.connect()

    def connect(self, *login):
        connection = Raw(self.shell.ip, 6379, RECOVERY)
        assert connection.command("AUTH", *login or [self.password]) == b"OK"
        return connection


def test_a_new_site_has_all_but_the_last_seconds(world):
    s3, acknowledged = S3(world), []
    proxy = Proxy(s3.port, ip=f"{world.network.prefix}.1")
    proxy.delay = DISTANCE
    world.background(proxy)
    variables = s3.variables | {"AWS_ENDPOINT_URL": f"http://{world.network.prefix}.1:{proxy.port}"}
    old, new = Site(world, "old", variables), Site(world, "new", variables)
    client, rng = old.start(), random.Random(1)
    client.command("ACL", "SETUSER", "shop", "on", ">its-secret", "~*", "+@all")
    for first in range(0, KEYS, 1000):
        ask_all(client, [("SET", key, rng.randbytes(VALUE_BYTES)) for key in range(first, first + 1000)])

    def write():
        try:
            while client.command("RPUSH", "jobs", len(acknowledged)) == len(acknowledged) + 1:
                acknowledged.append(time.monotonic())
                time.sleep(0.005)
        except OSError:
            return

    writer = threading.Thread(target=write, daemon=True)
    writer.start()
    peek = "redoubt backup restore s3://backups/orders --match jobs --output peek.rdb --replace"
    wait_output(old.shell, peek, "Wrote 1 key to")
    time.sleep(3 + 3 * random.random())
    proxy.refuse = True
    proxy.cut()
    for shell in old.shells:
        shell.close()
    lost_at = time.monotonic()
    writer.join()
    proxy.refuse = False

    assert "Newest:" in new.shell.run(new.list)
    new.start(has_backup=True)
    formed_at = time.monotonic()
    new.shell.run(new.restore)
    restored_at, client = time.monotonic(), new.connect("shop", "its-secret")
    jobs = list(map(int, client.command("LRANGE", "jobs", 0, -1)))
    assert jobs and jobs == list(range(len(jobs))) and client.command("DBSIZE") == KEYS + 1
    print(f"\nloss {acknowledged[-1] - acknowledged[:len(jobs)][-1]:.1f} s, new group {formed_at - lost_at:.1f} s, "
          f"restore of {KEYS} keys {restored_at - formed_at:.1f} s")

    new.shell.run(new.hand_over)
    own = "redoubt backup restore s3://backups/orders --series 2 --output own.rdb --replace"
    wait_until(lambda: f"Wrote {KEYS + 1} keys" in new.shell.attempt(own).stdout, "it is backed up", 3 * RECOVERY, 1)


def test_a_rehearsal_copies_the_data_without_its_users_and_writes_nothing(world):
    s3 = MockS3(world)
    s3.bucket = "backups"
    proxy = Proxy(s3.server_port, ip=f"{world.network.prefix}.1")
    world.background(proxy)
    variables = s3.variables | {"AWS_ENDPOINT_URL": f"http://{world.network.prefix}.1:{proxy.port}"}
    live = Site(world, "live", variables)
    staging = Site(world, "staging", variables | {"AWS_ACCESS_KEY_ID": "reader"}, is_rehearsal=True)
    client, copy = live.start(), staging.start()
    client.command("ACL", "SETUSER", "shop", "on", ">its-secret", "~*", "+@all")
    client.command("SET", "order", 1)
    wait_output(live.shell, "redoubt backup restore s3://backups/orders --output peek.rdb --replace", "Wrote 1 key to")

    staging.shell.run(staging.restore)
    assert (copy.command("GET", "order"), copy.command("ACL", "USERS")) == (b"1", [b"default"])
    copy.command("SET", "scratch", 1)
    staging.shell.run(f"{staging.restore.strip()} --replace")
    assert copy.command("KEYS", "*") == [b"order"]
    assert {method for method, _, login in s3.requests if "Credential=reader/" in login} == {"GET"}
