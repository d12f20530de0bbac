"""The README's tour and the set-up recipes, with the commands and files of the pages themselves."""

import os
import re
import shlex
import subprocess

import pytest
import yaml

from harness import PATIENCE, _die_with_parent, redoubt_binary, wait_until
from manual import blocks
from systemd import Machine
from web import request

pytestmark = [pytest.mark.redoubt_only, pytest.mark.full, pytest.mark.root]


def test_the_readme_tour(world):
    start, tour = blocks("README.md", "Redoubt")
    (world.dir / "target/release").mkdir(parents=True)
    (world.dir / "target/release/redoubt").symlink_to(redoubt_binary())
    # The tour uses the default ports.
    inside = ["ip", "netns", "exec", world.network.host().namespace]
    path, *steps = tour.body.splitlines()

    def run(line):
        done = subprocess.run(
            [*inside, "sh", "-ec", f"{path}\n{line}"], cwd=world.dir, env={"PATH": os.environ["PATH"]},
            stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=6 * PATIENCE,
        )
        return done.stdout if done.returncode == 0 else ""

    arguments = shlex.split(start.body.splitlines()[0].removeprefix("cargo run --release --"), comments=True)
    with open(world.dir / "up.out", "wb") as log:
        up = subprocess.Popen(
            [*inside, redoubt_binary(), *arguments], cwd=world.dir, stdin=subprocess.DEVNULL, stdout=log, stderr=log,
            preexec_fn=_die_with_parent,
        )
    try:
        wait_until(lambda: "ready:" in (world.dir / "up.out").read_text(), "the group is up", 6 * PATIENCE)
        printed = [run(step).strip() for step in steps[:-1]]
        assert all(printed) and (printed[0], printed[2]) == ("OK", "hello"), printed
        wait_until(lambda: "nothing is wrong" in run(steps[-1]), "doctor is content", 3 * PATIENCE, 1)
    finally:
        up.terminate()
        up.wait(3 * PATIENCE)


def test_the_units_run_with_the_sample_files(world):
    machine = Machine(world, prepare="mkdir -p /etc/redoubt/tls")
    machine.run("systemctl enable --now redoubt-server redoubt-sentinel redoubt-router")
    wait_until(lambda: machine.attempt("redoubt cli -p 6400 set greeting hello").stdout == "OK\n", "the router serves")
    assert machine.run("redoubt cli config rewrite; redoubt cli -p 26379 sentinel flushconfig") == "OK\nOK\n"
    machine.run("systemctl restart redoubt-server")
    assert machine.run("redoubt cli get greeting") == "hello\n"


def test_three_machines_run_the_node_unit(world):
    machines = [Machine(world) for _ in range(3)]
    # The sample names no peers. That is an error, which no restart would cure.
    assert machines[0].attempt("systemctl start redoubt-node").returncode != 0
    state = machines[0].run("systemctl show redoubt-node --property=ExecMainStatus,ActiveState")
    assert set(state.split()) == {"ExecMainStatus=78", "ActiveState=failed"}

    addresses = {f"10.0.0.{number}": machine.ip for number, machine in enumerate(machines, 1)}
    file, start, check = blocks("docs/installation.md", "A group of three", **addresses)
    for machine in machines:
        machine.run(f"cat >> {file.path}", file.body)
        machine.run(start.body)

    def wait_for_copies():
        wait_until(lambda: machines[0].attempt(check.body).returncode == 0, "every machine counts", 4 * PATIENCE, 0.5)

    for count, machine in enumerate(machines, 1):
        wait_for_copies()
        assert machine.run("REDISCLI_AUTH=secret redoubt cli incr restarts") == f"{count}\n"
        machine.run("systemctl reload redoubt-node; systemctl restart redoubt-node")
    wait_for_copies()
    assert machines[0].run("REDISCLI_AUTH=secret redoubt cli get restarts") == "3\n"


class ThreeMachines:
    def __init__(self, world):
        self.machines = [Machine(world) for _ in range(3)]
        self.addresses = {f"10.0.0.{number}": machine.ip for number, machine in enumerate(self.machines, 1)}
        self.passwords = {}

    def blocks(self, page, heading):
        return blocks(f"docs/{page}.md", heading, **self.addresses)

    def wait_healthy(self):
        (check,) = blocks("docs/sentinel.md", "3. Check the group", **self.addresses, **self.passwords)

        def is_healthy():
            said = self.machines[0].attempt(check.body).stdout
            if "nothing is wrong" not in said or "OK 3 usable" not in said:
                raise ConnectionError(said)
            return True
        wait_until(is_healthy, "the group is healthy", 6 * PATIENCE, 1)

    def set_up(self):
        file, start = self.blocks("sentinel", "1. Start the data nodes")
        on_replicas = re.search(r"add the line `(.*?)`", start.before)[1]
        for machine in self.machines:
            machine.run(f"cat > {file.path}", file.body + ("" if machine is self.machines[0] else f"{on_replicas}\n"))
            machine.run(start.body)
        file, start = self.blocks("sentinel", "2. Start the sentinels")
        for machine in self.machines:
            machine.run(f"cat > {file.path}", file.body)
            machine.run(start.body)
        self.wait_healthy()
        (switch,) = self.blocks("sentinel", "4. Test a switchover")
        said = self.machines[0].run(f"export REDISCLI_AUTH=sentinel-secret\n{switch.body}").split()
        assert said[0] == "OK" and said[1] in [machine.ip for machine in self.machines[1:]], said
        self.wait_healthy()

    def monitor(self):
        stop, *files, start, prometheus = self.blocks("monitoring", "Prometheus and Grafana")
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
        for step in self.blocks("security", "Rotate passwords"):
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
