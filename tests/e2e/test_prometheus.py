"""A real Prometheus and promtool on the metrics, the alert rules and the dashboard's queries."""

import json
import re
import subprocess
import urllib.parse
from pathlib import Path

import pytest
import redis
import yaml

from harness import PATIENCE, PRODUCT, free_port, wait_until
from machine import tool
from test_lib_exporter import work
from web import request, with_http

pytestmark = pytest.mark.redoubt_only
MONITORING = Path(__file__).parents[2] / "monitoring"
RULES = MONITORING / "alerts.yml"
MASTER = 'redoubt_master{shard="s",instance="a"}'

# For each alert, series that are healthy for 20 minutes and then faulty. `a+b` grows by b each minute.
FAULTS = {
    "Down": {'up{job="redoubt"}': (1, 0)},
    "NotReady": {"redoubt_ready": (1, 0)},
    "WritesHeld": {"redoubt_writes_held": (0, 1)},
    "NoMaster": {MASTER: (1, 0)},
    "SplitBrain": {MASTER: (1, 1), 'redoubt_master{shard="s",instance="b"}': (0, 1)},
    "ReplicaLinkDown": {"redis_master_link_up": (1, 0)},
    "ReplicaLagging": {'redoubt_replica_lag_bytes{slave_state="online"}': (10**6, 10**9)},
    "NoQuorum": {"redis_sentinel_master_ckquorum_status": (1, 0)},
    "Failover": {"redoubt_failovers_total": (7, "7+1")},
    "Flapping": {"redoubt_failovers_total": (7, "7+1")},
    "SyncBlocked": {MASTER: (0, 1), 'redoubt_sync_problem{state="blocked",instance="a"}': (1, 1)},
    "SingleCopy": {'redoubt_sync_state{state="degraded"}': (0, 1)},
    "PossibleDataLoss": {"redoubt_sync_possible_loss_epoch": (3, 5)},
    "SlowCommits": {"redoubt_sync_commit_seconds_sum": (0, "0+1"), "redoubt_sync_commit_seconds_count": (0, "0+1")},
    "ClusterDown": {"redis_cluster_state": (1, 0)},
    "PersistenceFailing": {"redis_rdb_last_bgsave_status": (1, 1), "redis_aof_last_write_status": (1, 0)},
    "BackupStale": {MASTER: (1, 1), 'redoubt_backup_age_seconds{instance="a"}': (3, "3+60")},
    "BackupGap": {MASTER: (1, 1), 'redoubt_backup_last_gap_age_seconds{instance="a"}': (-1, "3+60")},
    "UsersDiffer": {f'redoubt_users_digest{{shard="s",instance="{n}"}}': (5, 5 + n) for n in (0, 1)},
    "SettingsDiffer": {f'redoubt_settings_digest{{shard="s",instance="{n}"}}': (5, 5 + n) for n in (0, 1)},
    "ChangesUnsaved": {"redoubt_users_unsaved": (0, 0), "redoubt_settings_unsaved": (0, 2)},
    "CopiesDiffer": {"redoubt_group_differing_copies": (0, 1)},
    "StandbyBehind": {'redoubt_group_finding{level="warning",code="standby"}': (0, 1)},
    "GroupNotOk": {"redoubt_group_ok": (1, 0)},
    "GroupWarning": {'redoubt_group_finding{level="warning",code="clock"}': (0, 1)},
    "MemoryNearLimit": {
        "redis_memory_used_bytes": (95, 95),
        "redis_memory_max_bytes": (0, 100),
        'redis_instance_info{maxmemory_policy="noeviction"}': (1, 1),
    },
    "QueueNotDraining": {"redoubt_queue_waiting_jobs": (0, 3)},
    "ClientsNearLimit": {"redis_connected_clients": (50, 95), "redis_config_maxclients": (100, 100)},
    "RouterWithoutMaster": {"redoubt_router_master_up": (1, 0)},
}


def promtool(*words, text=""):
    return subprocess.run([tool("promtool"), *words], input=text, capture_output=True, text=True, timeout=4 * PATIENCE)


def dashboard_queries():
    """Each panel's query by its title, for all instances."""
    queries = {}
    for panel in json.loads((MONITORING / "grafana-dashboard.json").read_text())["panels"]:
        [target] = panel["targets"]
        queries[panel["title"]] = re.sub(r"\$\w+", ".+", re.sub(r"\$__\w+", "5m", target["expr"]))
    return queries


class Prometheus:
    def __init__(self, world, nodes, rules=RULES, login=("default", "secret")):
        job = {
            "job_name": "redoubt",
            "basic_auth": {"username": login[0], "password": login[1]},
            "static_configs": [{"targets": [f"127.0.0.1:{node.http}" for node in nodes]}],
        }
        intervals = {"scrape_interval": "1s", "evaluation_interval": "1s"}
        config = {"global": intervals, "rule_files": [str(rules)], "scrape_configs": [job]}
        (world.dir / "prometheus.yml").write_text(json.dumps(config))
        self.port = free_port()
        flags = ["--config.file=prometheus.yml", "--storage.tsdb.path=tsdb", "--log.level=warn"]
        self.process = subprocess.Popen(
            [tool("prometheus"), *flags, f"--web.listen-address=127.0.0.1:{self.port}"], cwd=world.dir,
        )
        world.background(self)
        wait_until(lambda: request(self.port, "/-/ready").status == 200, "Prometheus is ready")
        self.wait(f"sum(up) == {len(nodes)}")

    def wait(self, expression, seconds=2 * PATIENCE):
        """Waits until the query has a result, and returns its labels."""
        def result():
            response = request(self.port, "/api/v1/query?" + urllib.parse.urlencode({"query": expression}))
            assert response.status == 200, response.text
            return [series["metric"] for series in json.loads(response.text)["data"]["result"]]
        return wait_until(result, f"{expression} has a result", seconds, 0.2)

    def wait_for_shipped_queries(self, sync):
        """The dashboard's panels have data and the rules' metrics exist: those of sync mode, or the others."""
        metric = r"\b(?:redis|redoubt)_(?!router|backup|sentinel_sync|group_)\w+"
        names = set(re.findall(metric, RULES.read_text()))
        for query in [*dashboard_queries().values(), *names]:
            if ("redoubt_sync" in query) == sync:
                self.wait(query)

    def close(self):
        self.process.kill()
        self.process.wait()


def test_each_alert_fires_on_its_fault_and_not_before(tmp_path):
    assert re.findall(r"alert: Redoubt(\w+)", RULES.read_text()) == list(FAULTS)
    tests = [
        {
            "interval": "1m",
            "input_series": [{"series": key, "values": f"{good}x20 {bad}x20"} for key, (good, bad) in series.items()],
            "alert_rule_test": [{"alertname": f"Redoubt{name}", "eval_time": "20m", "exp_alerts": []}],
            "promql_expr_test": [{
                "expr": f'count(ALERTS{{alertname="Redoubt{name}",alertstate="firing"}})',
                "eval_time": "40m",
                "exp_samples": [{"labels": "{}", "value": 1}],
            }],
        }
        for name, series in FAULTS.items()
    ]
    (tmp_path / "tests.yml").write_text(json.dumps({"rule_files": [str(RULES)], "tests": tests}))
    done = promtool("test", "rules", tmp_path / "tests.yml")
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("members, fires", [
    ({"a": "0x10 stale _ 7x10", "b": "0x10 stale", "c": "_x13 7x10"}, True),
    ({"a": "0x10 stale", "b": "_x13 7x10"}, True),
    ({"a": "7x10 stale", "empty": "_x11 0x2 7x10"}, False),
], ids=["one-moves", "all-move", "old-loss"])
def test_the_loss_alert_follows_members_to_new_addresses(tmp_path, members, fires):
    test = {
        "interval": "1m",
        "input_series": [
            {"series": f'redoubt_sync_possible_loss_epoch{{instance="{name}",shard="s"}}', "values": values}
            for name, values in members.items()
        ],
        "promql_expr_test": [{
            "expr": 'count(ALERTS{alertname="RedoubtPossibleDataLoss"})',
            "eval_time": "18m",
            "exp_samples": [{"labels": "{}", "value": 1}] if fires else [],
        }],
    }
    (tmp_path / "tests.yml").write_text(json.dumps({"rule_files": [str(RULES)], "tests": [test]}))
    done = promtool("test", "rules", tmp_path / "tests.yml")
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("masters, position, fires", [
    ({"a": "0x10 5+5x20"}, "_", True),
    ({"a": "0x10 7x12 stale", "b": "_x24 7x7"}, "_", True),
    ({"a": "0x10 9000-10x20"}, "_", False),
    ({"a": "0x10" + " 40 60" * 11}, "_", False),
    ({"a": "0x10 7x17 6 5"}, "_", False),
    ({"a": "0x10" + " 1000 1100" * 11}, "1+1x10 11x22", True),
    ({"a": "0x10" + " 1000 1100" * 11}, "1+1x33", False),
    ({"a": "0x33"}, "7x33", False),
], ids=["grows", "failover", "shrinks", "steady", "resumes", "capped", "capped-and-read", "idle-stream"])
def test_the_queue_alert_follows_the_trend_across_masters(tmp_path, masters, position, fires):
    test = {
        "interval": "1m",
        "input_series": [
            {"series": f'redoubt_queue_waiting_jobs{{instance="{name}",shard="s",id="1"}}', "values": values}
            for name, values in masters.items()
        ] + [{"series": 'redoubt_queue_stream_position{instance="a",shard="s",id="1"}', "values": position}],
        "promql_expr_test": [{
            "expr": 'count(ALERTS{alertname="RedoubtQueueNotDraining",alertstate="firing"})',
            "eval_time": f"{minute}m",
            "exp_samples": [{"labels": "{}", "value": 1}] if fires else [],
        } for minute in (range(22, 31) if fires else [29, 30])],
    }
    (tmp_path / "tests.yml").write_text(json.dumps({"rule_files": [str(RULES)], "tests": [test]}))
    done = promtool("test", "rules", tmp_path / "tests.yml")
    assert done.returncode == 0, done.stdout + done.stderr


def test_each_alert_links_to_its_entry_in_the_runbook():
    entries = re.findall(r"^## (\w+)$", (MONITORING.parent / "docs/guide/runbook.md").read_text(), re.MULTILINE)
    for rule in yaml.safe_load(RULES.read_text())["groups"][0]["rules"]:
        assert rule["alert"] in entries
        assert rule["annotations"]["runbook_url"].endswith(f"/docs/guide/runbook.md#{rule['alert'].lower()}")


def check_format(node):
    done = promtool("check", "metrics", text=request(node.http, "/metrics").text)
    # Status 3 reports style only. Some of redis_exporter's names break the conventions; ours must not.
    assert done.returncode in (0, 3), done.stderr
    assert [line for line in done.stderr.splitlines() if not line.startswith("redis_")] == []


def test_promtool_accepts_the_metrics(world):
    group = with_http(world).group([PRODUCT] * 2, [PRODUCT] * 2, down_after=30_000)
    work(group.data[0])
    group.data[0].raw().command("SADD", "queues", b'a"},b="\\\n\xff')
    for code in [b'A"B\\', b"\xff", b"\xfe", b"A}B"]:
        group.data[0].raw().command("EVAL", "return redis.error_reply(ARGV[1] .. ' x')", 0, code)
    for node in [*group.data, group.sentinels[0], world.server(PRODUCT, "cluster-enabled yes")]:
        check_format(node)


@pytest.mark.full
def test_prometheus_follows_a_failover(world):
    group = with_http(world).group([PRODUCT] * 3, [PRODUCT] * 3, down_after=5000, password="secret")
    alone = world.server(PRODUCT, "cluster-enabled yes")
    with pytest.raises(redis.ResponseError):
        alone.cmd("GET", "key")
    odd_name = 'a"},b="\\n<é>'
    lone_sentinel = world.sentinel(PRODUCT)
    lone_sentinel.cmd("SENTINEL", "MONITOR", odd_name, "127.0.0.1", free_port(), 2)
    group.data[0].cmd("SADD", "queues", odd_name)
    prometheus = Prometheus(world, world.processes)
    assert [labels["queue"] for labels in prometheus.wait("redoubt_queue_waiting_jobs")] == [odd_name]
    assert {labels["master_name"] for labels in prometheus.wait("redoubt_failovers_total")} == {"mymaster", odd_name}

    group.data[0].cmd("XGROUP", "CREATE", "stream", "group", "$", "MKSTREAM")
    group.data[0].cmd("WAIT", 2, 0)
    group.data[0].kill9()
    new = group.wait_new_master(group.data[0])
    prometheus.wait(f'redoubt_master{{instance="127.0.0.1:{new.http}"}} == 1')
    prometheus.wait('ALERTS{alertname="RedoubtFailover",alertstate="firing",master_name="mymaster"}')
    prometheus.wait(f'ALERTS{{alertname="RedoubtDown",instance="127.0.0.1:{group.data[0].http}"}}')
    prometheus.wait_for_shipped_queries(sync=False)
