"""Actions on users, settings and data."""

from lifetime.backups import read_data
from lifetime.plan import ANY_PHASE, action

SETTINGS = {
    "maxmemory": [200 << 20, 300 << 20],
    "maxmemory-policy": ["noeviction", "volatile-lru"],
    "appendfsync": ["always", "everysec"],
    "repl-backlog-size": [8 << 20, 32 << 20],
    "hash-max-listpack-entries": [4, 128],
    "list-max-listpack-size": [5, -2],
    "stream-node-max-entries": [7, 100],
    "auto-aof-rewrite-min-size": [1 << 18, 64 << 20],
    "aof-use-rdb-preamble": ["yes", "no"],
    "aof-timestamp-enabled": ["yes", "no"],
    "save": ["20 1", ""],
    "timeout": [0, 300],
    "slowlog-max-len": [64, 256],
}
USERS = ["default", "shop"]
# This overlap outlasts the test. The check after a step waits for the end of any other.
LASTING = "30d"
OVERLAPS = ["0", "5s", LASTING]


@action(3)
def config(life, step):
    name = step.choose("name", list(SETTINGS))
    life.settings[name] = str(step.choose("value", SETTINGS[name]))
    life.entrance(step).cmd("CONFIG", "SET", name, life.settings[name])


def add_user(life, step, user):
    life.entrance(step).cmd("ACL", "SETUSER", user, "on", f">{user}-secret", "~*", "&*", "+@all", "-@admin")
    life.passwords[user] = f"{user}-secret"


@action(2)
def acl(life, step):
    """Adds a guest, or deletes the present one."""
    if guest := next((user for user in life.passwords if user not in USERS), None):
        assert life.entrance(step).cmd("ACL", "DELUSER", guest) == 1
        life.revoked.append((guest, life.passwords.pop(guest)))
    else:
        add_user(life, step, f"guest{next(life.serials)}")


@action(1, phases=ANY_PHASE)
def function(life, step):
    life.function_version = next(life.serials)
    code = f"#!lua name=app\nredis.register_function('version', function() return {life.function_version} end)"
    life.entrance(step).cmd("FUNCTION", "LOAD", "REPLACE", code)


def change_password(life, step, user, overlap):
    new = f"secret-{next(life.serials)}"
    if overlap != LASTING:
        life.clients.retired_logins.add((user, life.passwords[user]))
    life.operate(step, "password", "--of", user, "--overlap", overlap, REDOUBT_NEW_PASSWORD=new)
    life.overlapping.append((user, life.passwords[user]))
    life.passwords[user] = new
    if overlap != LASTING:
        life.revoked += [login for login in life.overlapping if login[0] == user]
        life.overlapping = [login for login in life.overlapping if login[0] != user]


@action(2)
def password(life, step):
    """Stays with a user who has an overlap. `two_passwords` changes another's meanwhile."""
    user = step.choose("user", [user for user, _ in life.overlapping] or USERS)
    change_password(life, step, user, step.choose("overlap", OVERLAPS))


@action(1, when=lambda life: len(life.older_machines()) < len(life.machines))
def two_passwords(life, step):
    """One user's password changes during the overlap of another's."""
    first = step.choose("user", USERS)
    [second] = set(USERS) - {first}
    change_password(life, step, first, step.choose("overlap", ["15s", LASTING]))
    change_password(life, step, second, step.choose("second_overlap", OVERLAPS))


@action(1, when=lambda life: life.is_redundant())
def min_copies(life, step):
    """Ends with the default, on which the other actions rely."""
    for value in "2", "auto":
        life.operate(step, "set", "sync-min-copies", value)
        life.clients.wait_progress()


@action(2)
def rewrite(life, step):
    for machine in life.machines if step.whether("everywhere") else [life.choose_machine(step)]:
        reply = machine.at(machine.data_port, "BGREWRITEAOF", login=[life.passwords["default"]])
        assert reply.startswith("Background") or "already in progress" in reply


@action(2)
def flush(life, step):
    """Somebody flushes by mistake, and the operator undoes that from the archive."""
    command, machine = step.choose("command", ["FLUSHALL", "FLUSHDB"]), life.entrance(step)
    with life.quiet() as data:
        connection = machine.raw(db=1)
        assert (connection.command(command), connection.command("DBSIZE")) == (b"OK", 0)
        connection.close()
        scope = ["--db", 1] if command == "FLUSHDB" else []
        life.backups.restore_into(machine, life.backups.series, "--before-flush", *scope)
        assert read_data(machine) == data
