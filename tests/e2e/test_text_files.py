"""Configuration, ACL and command files as editors save them, and secrets in diagnostics."""

import subprocess

import pytest

from harness import PATIENCE, PRODUCT, free_port, redoubt_binary

pytestmark = pytest.mark.redoubt_only

BOM = "\ufeff"
each_form = pytest.mark.parametrize(
    "form", [("utf-8", "\r\n", BOM), ("utf-16-le", "\r\n", BOM), ("utf-16-be", "\n", BOM), ("utf-8", "\r", "")],
    ids=["utf-8-bom", "utf-16-le", "utf-16-be", "cr"],
)


def saved(text, form):
    return (form[2] + text.replace("\n", form[1])).encode(form[0])


def run(*words, **options):
    done = subprocess.run([redoubt_binary(), *map(str, words)], capture_output=True, timeout=PATIENCE, **options)
    return done.returncode, (done.stdout + done.stderr).decode()


@each_form
def test_server_files_load_and_survive_a_rewrite(world, form):
    node = world.server(PRODUCT, "# 메모리", "maxmemory\xa0512 mb", "include more", "aclfile users", start=False)
    node.config_path.write_bytes(saved(node.config_text(), form))
    (node.dir / "more").write_bytes(saved("# idle\ntimeout 900 # it's long\n", form))
    (node.dir / "users").write_bytes(saved("# ours\nuser\tapp\ton\t>plum\t+@all # the app\n", form))
    for _ in range(2):
        node.start()
        assert node.cmd("CONFIG", "GET", "maxmemory", "timeout") == ["maxmemory", str(512 << 20), "timeout", "900"]
        assert node.cmd("AUTH", "app", "plum") == node.cmd("CONFIG", "REWRITE") == "OK"
        node.stop()
    assert "# 메모리\n" in node.config_text()


@each_form
def test_a_sentinel_file_loads_without_logging_its_password(world, form):
    node = world.sentinel(
        PRODUCT, f"sentinel monitor mymaster 127.0.0.1 {free_port()} 2", "sentinel auth-pass mymaster plum # ours",
        "sentinel down-after-milliseconds mymaster 5s", start=False,
    )
    node.config_path.write_bytes(saved(node.config_text(), form))
    for _ in range(2):
        assert node.start().master_state()["down-after-milliseconds"] == "5000"
        node.stop()
    assert "taken as a comment" in node.log() and "plum" not in node.log()


@each_form
@pytest.mark.parametrize("options", [[], ["--pipe"]], ids=["lines", "pipe"])
def test_command_files(world, form, options):
    node = world.server(PRODUCT)
    run("cli", "-p", node.port, *options, input=saved('RPUSH a “é”\nRPUSH a "b\xa0c"\n', form))
    assert node.cmd("LRANGE", "a", 0, -1) == ["“é”", "b\xa0c"]


@pytest.mark.parametrize("line", [
    "requirepass big plum", 'requirepass "plum', "requirepas plum", "requirepass=plum.jam", "requirepass=plum.jam x",
    "user app on >plum ~* oops", "user app on plum", "user app on <plum", "user app (>plum ~a)",
    "sentinel auth-pass nosuch plum", "sentinel sentinel-pass big plum", "sentinel authpass m plum",
])
def test_no_error_shows_a_secret(world, line):
    (world.dir / "a.conf").write_text(f"port {free_port()}\nbind 127.0.0.1\n{line}\n")
    for tool in ("server", "check-config"):
        for mode in ([], ["--sentinel"]):
            code, output = run(tool, "a.conf", *mode, cwd=world.dir)
            assert code == 1 and "(redacted)" in output and "plum" not in output, output


def test_an_acl_password_keeps_its_typographic_quotes_with_a_warning(world):
    (world.dir / "users").write_bytes("user app on >“plum”\n".encode())
    node = world.server(PRODUCT, f"aclfile {world.dir}/users")
    assert node.cmd("AUTH", "app", "“plum”") == "OK"
    node.wait_log("users:1: a typographic quote")
    assert "plum" not in node.log()
