"""The README's tour and the set-up recipes, with the commands and files of the pages themselves."""

import json
import re
import shutil
import subprocess
import urllib.parse

import pytest
import yaml

from backup_support import S3
from harness import PATIENCE, ROOT, _die_with_parent, free_port, redoubt_binary, wait_until
from machine import tool
from manual import Shell, blocks
from network import Proxy
from systemd import Machine
from web import request

pytestmark = [pytest.mark.redoubt_only, pytest.mark.full, pytest.mark.root]
GUIDE = "docs/guide/getting-started.md"
WHOLE = "mymaster: ok, sync mode, 3 copies on 3 machines"


def wait_output(shell, script, pattern):
    """Repeats a check that a page says will succeed after a few seconds."""
    def check():
        done = shell.attempt(script)
        if done.returncode != 0 or not re.search(pattern, done.stdout):
            raise OSError(done.stdout + done.stderr)
        return True
    wait_until(check, f"`{script}` prints {pattern}", 6 * PATIENCE, 0.5)


def wait_backed_up(shell, script):
    wait_output(shell, script, r"Newest: +\d")


def check_metrics(shell, script):
    tool("curl")
    assert "redoubt_group_machines 3" in shell.run(script)


def undo_flushall(shell, script):
    said = shell.run(script, "y\n").splitlines()
    assert said[:2] == ["OK", "OK"] and said[-2:] == ["Restored 1 key.", "hello"], said


def start_tour(world, page, heading):
    """Starts the page's `up`. Returns a second shell, and the steps for it."""
    start, tour = blocks(page, heading)
    (world.dir / "target/debug").mkdir(parents=True)
    (world.dir / "target/debug/redoubt").symlink_to(redoubt_binary())
    # The tours use the default ports.
    shell = Shell(world, world.dir, has_redoubt=False)
    shell.start(start.body.splitlines()[0].replace("cargo redoubt", "target/debug/redoubt"))
    wait_until(lambda: "ready:" in shell.log.read_text(), "the group is up", 6 * PATIENCE)
    shell.prelude, *steps = tour.body.splitlines()
    return shell, steps


def test_the_readme_tour(world):
    shell, (*steps, status) = start_tour(world, "README.md", "Redoubt")
    printed = [shell.run(step).strip() for step in steps]
    assert all(printed) and (printed[0], printed[2]) == ("OK", "hello"), printed
    killed = re.search(r"node-\d", printed[1])[0]
    successor = re.compile(rf"^\W*(?!{killed})node-\d .*\bmaster\b", re.M)
    wait_until(lambda: successor.search(shell.attempt(status).stdout), "the status shows the new master")


def test_the_readme_leads_to_an_undone_flushall(world):
    shells = [Shell(world, world.dir / f"machine-{number}") for number in range(3)]
    addresses = {f"10.0.0.{number}": shell.ip for number, shell in enumerate(shells, 1)}
    start, use = blocks("README.md", "Three machines", **addresses, **{"/mnt/backups": str(world.dir / "backups")})
    for shell in shells:
        shell.start(start.body)
    shell = shells[2]
    shell.prelude, status, metrics, archive, *undo = use.body.splitlines()
    wait_output(shell, status, WHOLE)
    check_metrics(shell, metrics)
    wait_backed_up(shell, archive)
    undo_flushall(shell, "\n".join(undo))


def test_getting_started_freezes_a_master(world):
    shell, steps = start_tour(world, GUIDE, "1. Try a failover")
    written, paused, read, stopped = (shell.run(step).strip() for step in steps)
    assert (written, read) == ("OK", "hello") and "paused" in paused and "nothing runs" in stopped


def test_getting_started_is_rehearsed_on_one_machine(world):
    shell = Shell(world, world.dir)
    start, check = blocks(GUIDE, "Rehearse on one machine")
    shell.start(f"{start.body}wait")
    shell.prelude, status, archive = check.body.splitlines()
    wait_output(shell, status, WHOLE)
    wait_backed_up(shell, archive)
    rehearsal = {"10.0.0.": "127.0.0.", "s3://backups/orders": "archive"}
    check_metrics(shell, blocks(GUIDE, "4. Monitor", **rehearsal)[0].body)
    undo_flushall(shell, blocks(GUIDE, "5. Undo a FLUSHALL", **rehearsal)[0].body)


def test_the_units_run_with_the_sample_files(world):
    machine = Machine(world, prepare="mkdir -p /etc/redoubt/tls")
    machine.run("systemctl enable --now redoubt-server redoubt-sentinel redoubt-router")
    wait_until(lambda: machine.attempt("redoubt cli -p 6400 set greeting hello").stdout == "OK\n", "the router serves")
    assert machine.run("redoubt cli config rewrite; redoubt cli -p 26379 sentinel flushconfig") == "OK\nOK\n"
    machine.run("systemctl restart redoubt-server")
    assert machine.run("redoubt cli get greeting") == "hello\n"


class NodeUnits:
    """The machines of Getting started. `shell` is the reader's, on the first."""

    def __init__(self, world, **options):
        self.world, self.machines = world, [Machine(world, **options) for _ in range(3)]
        self.shell = self.machines[0]
        self.addresses = {f"10.0.0.{number}": machine.ip for number, machine in enumerate(self.machines, 1)}

    def blocks(self, heading, **replacements):
        return blocks(GUIDE, heading, **self.addresses, **replacements)

    def start(self):
        file, start, check = self.blocks("2. Start three machines")
        for machine in self.machines:
            machine.run(f"cat >> {file.path}", file.body)
            machine.run(start.body)
        self.login, self.status = check.body.splitlines()
        self.wait_whole()

    def wait_whole(self):
        wait_output(self.shell, f"{self.login}\n{self.status}", WHOLE)

    def back_up_to_s3(self):
        s3 = S3(self.world)
        proxy = Proxy(s3.port, ip=f"{self.world.network.prefix}.1")
        self.world.background(proxy)
        keys = {"your-key-id": "AWS_ACCESS_KEY_ID", "your-secret-key": "AWS_SECRET_ACCESS_KEY"}
        keys = {placeholder: s3.variables[name] for placeholder, name in keys.items()}
        variables, file, restart, check = self.blocks("3. Back up", **keys)
        endpoint = f"AWS_ENDPOINT_URL=http://{self.world.network.prefix}.1:{proxy.port}\n"
        for machine in self.machines:
            machine.run(f"cat > {variables.path}", variables.body + endpoint)
            machine.run(f"cat >> {file.path}", file.body)
            machine.run(restart.body)
            self.wait_whole()
        credentials, archive = check.body.splitlines()
        self.login += f"\n{credentials}"
        wait_backed_up(self.shell, f"{self.login}\n{archive}")

    def monitor(self):
        user, config = self.blocks("4. Monitor")
        check_metrics(self.shell, f"{self.login}\n{user.body}")
        prometheus = Prometheus(self.world, config.body)
        prometheus.wait("sum(up) == 3 and sum(redoubt_group_copy) == 3 and max(redoubt_backup_age_seconds) >= 0")
        rules = [rule for group in prometheus.get("rules")["groups"] for rule in group["rules"]]
        assert {"RedoubtDown", "RedoubtSyncBlocked", "RedoubtBackupStale"} <= {rule["name"] for rule in rules}
        # No rule of a healthy group is even pending.
        for rule in rules:
            prometheus.wait(f"absent({rule['query']})")


class Prometheus:
    """Runs with a page's configuration, beside the shipped rules, but scrapes every second."""

    def __init__(self, world, config):
        (world.dir / "prometheus.yml").write_text(re.sub(r"scrape_interval: \w+", "scrape_interval: 1s", config))
        shutil.copy(ROOT / "monitoring/alerts.yml", world.dir)
        self.port = free_port()
        self.process = subprocess.Popen(
            [tool("prometheus"), "--config.file=prometheus.yml", f"--web.listen-address=127.0.0.1:{self.port}"],
            cwd=world.dir, preexec_fn=_die_with_parent,
        )
        world.background(self)
        wait_until(lambda: request(self.port, "/-/ready").status == 200, "Prometheus is ready", 3 * PATIENCE, 0.2)

    def get(self, route, **parameters):
        response = request(self.port, f"/api/v1/{route}?{urllib.parse.urlencode(parameters)}")
        assert response.status == 200, response.text
        return json.loads(response.text)["data"]

    def wait(self, query):
        wait_until(lambda: self.get("query", query=query)["result"], f"{query} has a result", 3 * PATIENCE, 0.5)

    def close(self):
        self.process.kill()
        self.process.wait()


def test_getting_started_leads_to_a_monitored_group_and_an_undone_flushall(world):
    group = NodeUnits(world)
    group.start()
    group.back_up_to_s3()
    group.monitor()
    (undo,) = group.blocks("5. Undo a FLUSHALL")
    undo_flushall(group.shell, f"{group.login}\n{undo.body}")


def test_three_machines_run_the_node_unit(world):
    group = NodeUnits(world)
    # The sample names no peers. That is an error, which no restart would cure.
    assert group.shell.attempt("systemctl start redoubt-node").returncode != 0
    state = group.shell.run("systemctl show redoubt-node --property=ExecMainStatus,ActiveState")
    assert set(state.split()) == {"ExecMainStatus=78", "ActiveState=failed"}

    group.start()
    for count, machine in enumerate(group.machines, 1):
        assert machine.run("REDISCLI_AUTH=secret redoubt cli incr restarts") == f"{count}\n"
        machine.run("systemctl reload redoubt-node; systemctl restart redoubt-node")
        group.wait_whole()
    assert group.shell.run("REDISCLI_AUTH=secret redoubt cli get restarts") == "3\n"


def test_the_machines_serve_while_the_backups_share_is_away(world):
    """A bind mount stands in for NFS. Its server is down while `export` is missing."""
    (export := world.dir / "server/export").mkdir(parents=True)
    group = NodeUnits(world, shared=export.parent)
    for machine in group.machines:
        # The machines share one tree of cgroups. A unit that is running would keep its slice.
        drop_ins = "/etc/systemd/system/redoubt-node.service.d"
        own = f"[Service]\nSlice=node{machine.pid}.slice\n"
        machine.run(f"mkdir -p {drop_ins}; cat > {drop_ins}/slice.conf; systemctl daemon-reload", own)
    group.start()
    assert f"/node{group.shell.pid}.slice/" in group.shell.run("systemctl show -P ControlGroup redoubt-node")
    _, recipe = blocks("docs/guide/backups.md", "A shared directory")
    unit = "[Unit]\nAssertPathExists=/shared/export\n[Mount]\nWhat=/shared/export\nWhere=/mnt/backups\nOptions=bind\n"

    def on_each(script):
        return [machine.run(script) for machine in group.machines]

    def write(key):
        wait_output(group.shell, f"{group.login}\nredoubt cli --login set {key} 1", "OK")

    for machine in group.machines:
        own = f"{unit}Slice=share{machine.pid}.slice\n"
        machine.run("cat > /etc/systemd/system/mnt-backups.mount; systemctl start mnt-backups.mount", own)
        machine.run(recipe.body)
        group.wait_whole()
    wait_backed_up(group.shell, "redoubt backup list /mnt/backups/orders")
    on_each("systemctl stop mnt-backups.mount; systemctl is-active redoubt-node")
    write("unmounted")
    export.rename(down := export.with_name("down"))
    on_each("systemctl stop redoubt-node")
    on_each("systemctl start redoubt-node")
    write("restarted")
    wait_output(group.shell, "journalctl --unit=redoubt-node", "/mnt/backups is not mounted")
    assert on_each("ls -A /mnt/backups") == [""] * 3

    down.rename(export)
    on_each("systemctl start mnt-backups.mount")
    restore = "redoubt backup restore /mnt/backups/orders --output /tmp/out.rdb --replace"
    wait_output(group.shell, restore, "Wrote 2 keys")
    assert json.loads(group.shell.run("redoubt backup list /mnt/backups/orders --json"))["gaps"] == []
    assert on_each("systemctl stop mnt-backups.mount; ls -A /mnt/backups") == [""] * 3


class ThreeMachines:
    def __init__(self, world):
        self.machines = [Machine(world) for _ in range(3)]
        self.addresses = {f"10.0.0.{number}": machine.ip for number, machine in enumerate(self.machines, 1)}
        self.passwords = {}

    def blocks(self, page, heading):
        return blocks(f"docs/{page}.md", heading, **self.addresses)

    def wait_healthy(self):
        (check,) = blocks("docs/sentinel-cluster/sentinel.md", "3. Check the group", **self.addresses, **self.passwords)

        def is_healthy():
            said = self.machines[0].attempt(check.body).stdout
            if "nothing is wrong" not in said or "OK 3 usable" not in said:
                raise ConnectionError(said)
            return True
        wait_until(is_healthy, "the group is healthy", 6 * PATIENCE, 1)

    def set_up(self):
        file, start = self.blocks("sentinel-cluster/sentinel", "1. Start the data nodes")
        on_replicas = re.search(r"add the line `(.*?)`", start.before)[1]
        for machine in self.machines:
            machine.run(f"cat > {file.path}", file.body + ("" if machine is self.machines[0] else f"{on_replicas}\n"))
            machine.run(start.body)
        file, start = self.blocks("sentinel-cluster/sentinel", "2. Start the sentinels")
        for machine in self.machines:
            machine.run(f"cat > {file.path}", file.body)
            machine.run(start.body)
        self.wait_healthy()
        (switch,) = self.blocks("sentinel-cluster/sentinel", "4. Test a switchover")
        said = self.machines[0].run(f"export REDISCLI_AUTH=sentinel-secret\n{switch.body}").split()
        assert said[0] == "OK" and said[1] in [machine.ip for machine in self.machines[1:]], said
        self.wait_healthy()

    def monitor(self):
        stop, *files, start, prometheus = self.blocks("guide/monitoring", "Separate data nodes and sentinels")
        for machine in self.machines:
            machine.run(stop.body)
            for file in files:
                machine.run(f"cat >> {file.path}", file.body)
            machine.run(start.body)
            for port in 9121, 9122:
                wait_until(lambda: request(port, "/readyz", host=machine.ip).status == 200, "it is ready", every=0.3)
        (job,) = yaml.safe_load(prometheus.body)["scrape_configs"]
        targets = [target.split(":") for config in job["static_configs"] for target in config["targets"]]
        assert len(targets) == 6
        for ip, port in targets:
            response = request(int(port), "/metrics", host=ip, login=":".join(job["basic_auth"].values()))
            assert response.status == 200 and "redoubt_ready" in response.text, (ip, port, response.text)

    def rotate_passwords(self):
        for step in self.blocks("reference/security", "Rotate passwords"):
            for machine in self.machines:
                assert set(machine.run(step.body).split()) == {"OK"}
        self.passwords = {name: f"new-{name}" for name in ("data-secret", "sentinel-secret")}
        for machine in self.machines:
            self.wait_healthy()
            machine.run("systemctl restart redoubt-server redoubt-sentinel")
            for port, old in (6379, "data-secret"), (26379, "sentinel-secret"):
                assert "WRONGPASS" in machine.attempt(f"redoubt cli -p {port} auth {old} 2>&1").stdout
        self.wait_healthy()


def test_three_machines_are_set_up_monitored_and_given_new_passwords(world):
    group = ThreeMachines(world)
    group.set_up()
    group.monitor()
    group.rotate_passwords()
