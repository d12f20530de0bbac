"""Input that is nested to each limit, and beyond it, gets a reply.

Stack frames are largest in the unoptimised build, so these tests are in the core.
"""

import pytest

from harness import PRODUCT, RespError

pytestmark = [pytest.mark.redoubt_only, pytest.mark.core]

# Each calls `inner` from within a function of ours or of Lua's, which takes a frame of the thread's stack.
CALLBACKS = {
    "gsub": "string.gsub('x', 'x', inner)",
    "pcall": "pcall(inner)",
    "sort": "local ran table.sort({1, 2}, function() if not ran then ran = true inner() end return false end)",
    "coroutine": "coroutine.wrap(inner)()",
}
DEEP_TABLE = "local t = {} for i = 1, 1e4 do t = {t} end "
DEEP_MAP = "local t = {} for i = 1, 1e4 do t = {k = t} end "
DOCUMENT = "string.rep('{\"a\":', 127) .. '1' .. string.rep('}', 127)"
WORK = [
    "cjson.decode_max_depth(1e9) cjson.decode(string.rep('[', 1e4))",
    "cjson.decode_max_depth(1e9) cjson.decode(string.rep('{\"a\":', 1e4))",
    DEEP_TABLE + "cjson.encode_max_depth(1e9) cjson.encode(t)",
    DEEP_MAP + "cjson.encode_max_depth(1e9) cjson.encode(t)",
    "cmsgpack.unpack(string.rep('\\145', 1e4))",
    "cmsgpack.unpack(string.rep('\\129', 1e4))",
    DEEP_MAP + "cmsgpack.pack(t)",
    "string.find(string.rep('a', 1e3), string.rep('a?', 1e3))",
    f"redis.call('JSON.SET', 'doc', '$', {DOCUMENT}) redis.call('JSON.MERGE', 'doc', '$', {DOCUMENT})",
    "redis.call('JSON.GET', 'doc', '$..a')",
]


@pytest.mark.parametrize("callback", CALLBACKS)
def test_the_deepest_work_of_a_script_runs_at_its_deepest_call(world, callback):
    ask = world.server(PRODUCT).raw().command
    for work in WORK:
        # It finds the deepest level at which a call still works, and does the work there.
        script = f"""
            local level, deepest, goal, is_reached = 0, 0, nil, false
            local function work() is_reached = true {work} end
            local function inner()
                level = level + 1
                deepest = math.max(deepest, level)
                if level == goal then pcall(work) else {CALLBACKS[callback]} end
            end
            pcall(inner)
            level, goal = 0, deepest - 4
            pcall(inner)
            return is_reached and deepest"""
        assert ask("EVAL", script, 0) > 50, work


def test_a_deep_reply_of_a_script_is_cut_short(world):
    node = world.server(PRODUCT)
    for table in (DEEP_TABLE, "local t = {} for i = 1, 1e4 do t = {map = {k = t}} end "):
        connection = node.raw()
        connection.send(b'EVAL "' + table.encode() + b'return t" 0\r\n')
        assert connection.socket.recv(1) == b"*"
    assert node.cmd("PING")


def test_the_deepest_document_is_served_saved_and_copied(world):
    master, replica = world.pair()
    ask = master.raw().command
    for opening, closing in (("[", "]"), ('{"a":', "}")):
        text = opening * 127 + "1" + closing * 127
        assert ask("JSON.SET", opening, "$", text) == b"OK"
        assert ask("JSON.MERGE", opening, "$", text) == b"OK"
        assert isinstance(ask("JSON.SET", opening, "$", opening + text + closing), RespError)
        assert isinstance(ask("JSON.SET", opening, "$", opening * 100_000), RespError)
        assert ask("JSON.GET", opening) == text.encode()
        assert ask("JSON.GET", opening, "INDENT", " ", "$..*").startswith(b"[")
        assert ask("JSON.RESP", opening)[0] == opening[:1].encode()
        assert ask("RESTORE", opening + "copy", 0, ask("DUMP", opening)) == b"OK"
        for depth in (7, 15, 16, 10_000):
            for path in ("$[?" + "(" * depth + "@.a" + ")" * depth + "]", "$" + "[?(@" * depth + ".a" + ")]" * depth):
                reply = ask("JSON.GET", opening, path)
                assert isinstance(reply, RespError) or reply.startswith(b"[")
        pattern = "(" * 10_000 + "a" + ")" * 10_000
        assert isinstance(ask("JSON.GET", opening, f'$[?(@=~"{pattern}")]'), (RespError, bytes))
    digest = master.digest()
    assert ask("DEBUG", "RELOAD") == b"OK" and master.digest() == digest
    replica.wait_link_up()
    assert ask("WAIT", 1, 0) == 1 and replica.digest() == digest
