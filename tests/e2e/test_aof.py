"""The append-only file: exchanged with real Redis, rewritten, cut, damaged, on a full disk, and killed under load."""

import os
import random
import re
import select
import shutil
import subprocess
import threading
import time

import pytest
import redis

from files import check_aof, data_of, folder, manifest, parts, persistence, refused_start, rewrite, start_writers, wait_aof_complete, wait_rewritten
from harness import PRODUCT, RespError, encode, fill_with_everything, wait_until
from test_streams import facts, raw

BOTH = pytest.mark.parametrize("kinds", [(PRODUCT, "redis"), ("redis", PRODUCT), (PRODUCT, PRODUCT)], ids="-".join)

# A short loop for CI; `E2E_AOF_KILLS=300` is the long one.
KILLS = int(os.environ.get("E2E_AOF_KILLS", "10"))


def fill(node):
    """Every type, several databases, transactions, scripts, functions."""
    client = node.client()
    fill_with_everything(client)
    with client.pipeline(transaction=True) as pipe:
        pipe.set("tx:1", "a").lpush("tx:2", "b", "c").execute()
    client.eval("redis.call('set', 'by:script', ARGV[1]); redis.call('sadd', 'by:script:2', 1, 2, 3)", 0, "x")
    node.cmd("FUNCTION", "LOAD", "REPLACE",
             "#!lua name=aoflib\nredis.register_function('aoff', function(keys) return redis.call('incr', keys[1]) end)")
    node.cmd("FCALL", "aoff", "1", "by:function")
    client.spop("set:small", 3)
    client.delete("stream", "only a group")
    for at in range(300):
        client.xadd("stream", {"f": at, "long": "x" * (at % 90)}, id=f"{1000 + at}-{at % 3}")
    client.xdel("stream", "1003-0", "1100-2")
    client.xgroup_create("stream", "group", "1010-0")
    client.xgroup_create("stream", "idle", "0")
    client.xreadgroup("group", "one", {"stream": ">"}, count=7)
    client.xreadgroup("group", "two", {"stream": ">"}, count=5)
    client.xack("stream", "group", "1012-2", "1014-1")
    client.xclaim("stream", "group", "two", 0, ["1013-2"], justid=True)
    client.xtrim("stream", maxlen=250)
    client.xadd("emptied", {"a": 1}, maxlen=0)
    client.xgroup_create("only a group", "g", mkstream=True)
    client.setrange("holes", 70_000, "end")
    client.pfadd("hll", *range(2000))
    client.geoadd("geo", (13.36, 38.11, "Palermo"))
    client.linsert("list:small", "before", "item 1item 1", "put in")
    client.set("gone soon", 1, px=1)
    client.copy("hash:small", "copied", replace=True)
    other = node.client(db=9)
    other.set("in nine", "x", ex=100000)
    other.xadd("stream of nine", {"f": "v"})
    # The look at it removes it; until then it counts in a digest.
    wait_until(lambda: not client.exists("gone soon"), "a key has expired")


def claim_and_expire(node):
    """Changes what no digest shows, by times that mean something else when the file is read."""
    [[_, [[entry, _], _]]] = node.cmd("XREADGROUP", "GROUP", "group", "three", "COUNT", 2, "STREAMS", "stream", ">")
    assert node.cmd("XCLAIM", "stream", "group", "one", 0, entry, "IDLE", 50_000, "RETRYCOUNT", 7, "JUSTID") == [entry]
    node.cmd("SET", f"set with a time {entry}", 1, "EX", 100_000)
    node.cmd("EXPIRE", "hash:small", 100_000)


def beyond_the_digest(node):
    """Groups with their pending entries, and when each key expires."""
    times = "local all = {} for _, key in ipairs(redis.call('keys', '*')) do all[#all + 1] = {key, redis.call('pexpiretime', key)} end return all"
    groups = [facts(raw(node), name) for name in ("stream", "only a group", "emptied")]
    return groups, [dict(node.client(db=db).eval(times, 0)) for db in (0, 5, 9)]


@BOTH
@pytest.mark.parametrize("preamble", ["yes", "no"])
def test_files_of_one_are_read_by_the_other(world, kinds, preamble):
    lines = ["appendonly yes", "appendfsync always", f"aof-use-rdb-preamble {preamble}", "aof-timestamp-enabled yes"]
    writer = world.server(kinds[0], *lines, name="writer")
    fill(writer)
    claim_and_expire(writer)
    rewrite(writer)
    writer.client().set("after the rewrite", "1")
    writer.client(db=3).rpush("list behind", *range(100))
    claim_and_expire(writer)
    before, details = writer.digest(), beyond_the_digest(writer)
    writer.kill9()
    reader = world.server(kinds[1], *lines, name="reader", start=False)
    shutil.copytree(folder(writer), folder(reader))
    reader.start()
    # Keys that expired meanwhile are in the file, and go at once.
    wait_until(lambda: reader.digest() == before, "the reader has the same data")
    assert beyond_the_digest(reader) == details
    assert reader.cmd("FCALL", "aoff", "1", "by:function") == 2
    # And it goes on with the files, for the first one to read.
    fill_with_everything(reader.client(db=5))
    claim_and_expire(reader)
    after, details = reader.digest(), beyond_the_digest(reader)
    reader.kill9()
    shutil.rmtree(folder(writer))
    shutil.copytree(folder(reader), folder(writer))
    writer.start()
    wait_until(lambda: writer.digest() == after, "the writer has the same data")
    assert beyond_the_digest(writer) == details


@pytest.mark.redoubt_only
def test_real_check_aof_accepts_our_files(world):
    node = world.server(PRODUCT, "appendonly yes", "appendfsync always")
    fill(node)
    rewrite(node)
    fill(node)
    node.kill9()
    path = folder(node) / "appendonly.aof.manifest"
    for kind in ("redis", PRODUCT):
        code, said = check_aof(path, kind=kind)
        assert code == 0 and "All AOF files and manifest are valid" in said, said


def test_manifest_and_names(world):
    node = world.server(PRODUCT, "appendonly yes", "appendfsync always", 'appendfilename "my file.aof"', "appenddirname dir2")
    node.cmd("SET", "a", "1")
    path = node.dir / "dir2" / "my file.aof.manifest"
    assert path.read_text() == (
        'file "my file.aof.1.base.rdb" seq 1 type b\nfile "my file.aof.1.incr.aof" seq 1 type i\n'
    )
    rewrite(node)
    wait_until(lambda: path.read_text() == (
        'file "my file.aof.2.base.rdb" seq 2 type b\nfile "my file.aof.2.incr.aof" seq 2 type i\n'
    ), "the history is gone")
    wait_until(lambda: sorted(entry.name for entry in path.parent.iterdir() if entry.suffix != ".covers") == [
        "my file.aof.2.base.rdb", "my file.aof.2.incr.aof", "my file.aof.manifest"], "the old files are gone")
    node.kill9()
    node.start()
    assert node.cmd("GET", "a") == "1"


def test_on_and_off_at_run_time(world):
    node = world.server(PRODUCT)
    fill(node)
    assert persistence(node)["aof_enabled"] == "0" and not folder(node).exists()
    assert node.cmd("CONFIG", "SET", "appendonly", "yes") == "OK"
    node.cmd("SET", "meanwhile", "1")
    wait_rewritten(node, 1)
    node.cmd("SET", "behind", "2")
    before = node.digest()
    assert persistence(node)["aof_enabled"] == "1"
    wait_until(lambda: b"behind" in parts(node, "incr")[-1].read_bytes(), "the write is in the file")
    assert node.cmd("CONFIG", "SET", "appendonly", "no") == "OK"
    node.cmd("SET", "not in the file", "3")
    wait_until(lambda: persistence(node)["aof_enabled"] == "0", "it is off")
    node.kill9()
    node.args = ["--appendonly", "yes"]
    node.start()
    assert node.digest() == before
    # On again: a new base.
    node.cmd("CONFIG", "SET", "appendonly", "no")
    node.cmd("SET", "third", "3")
    node.cmd("CONFIG", "SET", "appendonly", "yes")
    wait_rewritten(node, 1)
    node.cmd("SET", "fourth", "4")
    before = node.digest()
    wait_until(lambda: b"fourth" in parts(node, "incr")[-1].read_bytes(), "the write is in the file")
    node.kill9()
    node.start()
    assert node.digest() == before


def test_load_and_reload_on_request(world):
    node = world.server(PRODUCT, "appendonly yes")
    fill(node)
    before = node.digest()
    assert node.cmd("DEBUG", "LOADAOF") == "OK"
    assert node.digest() == before
    assert node.cmd("DEBUG", "RELOAD") == "OK"
    assert node.digest() == before
    node.cmd("SET", "more", "1")
    rewrite(node)
    assert node.cmd("DEBUG", "LOADAOF") == "OK"
    assert node.cmd("GET", "more") == "1"


def test_old_single_file_is_taken_over(world):
    node = world.server(PRODUCT, "appendonly yes", start=False)
    text = b"".join(encode(*words) for words in [["SELECT", "0"], ["SET", "a", "1"], ["SELECT", "2"], ["RPUSH", "l", "1", "2"]])
    (node.dir / "appendonly.aof").write_bytes(text)
    node.start()
    assert node.cmd("GET", "a") == "1"
    assert node.client(db=2).lrange("l", 0, -1) == ["1", "2"]
    assert not (node.dir / "appendonly.aof").exists()
    assert manifest(node).startswith("file appendonly.aof seq 1 type b\n")
    assert "Successfully migrated an old-style AOF" in node.log()
    node.cmd("SET", "b", "2")
    rewrite(node)
    node.stop()
    node.start()
    assert node.cmd("GET", "b") == "2" and node.cmd("GET", "a") == "1"


@pytest.mark.full
def test_rewrite_under_load_is_one_moment(world):
    """Counters in pairs, changed together, agree after rewrites in the middle of the load."""
    node = world.server(PRODUCT, "appendonly yes", "appendfsync everysec")
    node.cmd("DEBUG", "POPULATE", 100000, "fill", 50)
    stop = threading.Event()

    def load():
        client = node.client()
        while not stop.is_set():
            with client.pipeline(transaction=True) as pipe:
                for at in range(20):
                    pipe.incr(f"fill:{at * 5000}:left").incr(f"right:{at * 5000}")
                pipe.execute()

    writers = [threading.Thread(target=load) for _ in range(3)]
    for writer in writers:
        writer.start()
    for _ in range(3):
        rewrite(node)
    stop.set()
    for writer in writers:
        writer.join()
    before = node.digest()
    assert node.stop() == 0
    node.start()
    assert node.digest() == before
    client = node.client()
    assert int(client.get("fill:0:left")) > 0
    for at in range(20):
        assert client.get(f"fill:{at * 5000}:left") == client.get(f"right:{at * 5000}")


@pytest.mark.redoubt_only
def test_a_pipeline_of_scripts_shares_its_syncs(world):
    node = world.server(PRODUCT, "appendonly yes", "appendfsync always", "enable-debug-command yes")
    node.cmd("DEBUG", "AOF-FLUSH-SLEEP", 100_000)
    connection = node.raw()
    connection.send(encode("EVAL", "return redis.call('incr', KEYS[1])", 1, "n") * 100)
    assert [connection.read() for _ in range(100)] == list(range(1, 101))
    node.kill9()
    assert data_of(parts(node, "incr")[-1]).count(b"#CRC:") < 30
    node.start()
    assert node.cmd("INCR", "n") == 101


@pytest.mark.redoubt_only
def test_clients_share_their_syncs(world):
    node = world.server(PRODUCT, "appendonly yes", "appendfsync always")
    connections = [node.raw() for _ in range(50)]
    assert all(connection.command("PING") == b"PONG" for connection in connections)
    node.cmd("DEBUG", "AOF-FLUSH-SLEEP", 100_000)
    # They come together, however slowly they are sent.
    node.pause()
    for n, connection in enumerate(connections):
        connection.send(encode("SET", n, n))
    node.resume()
    assert all(connection.read() == b"OK" for connection in connections)
    node.kill9()
    assert 0 < data_of(parts(node, "incr")[-1]).count(b"#CRC:") < 10
    node.start()
    assert node.cmd("DBSIZE") == 50


@pytest.mark.redoubt_only
@pytest.mark.full
def test_batches_past_the_page_cache_and_through_it_make_one_file(world):
    """Under `always` they go past it unless they are large; they end anywhere in a block."""
    node = world.server(PRODUCT, "appendonly yes", "appendfsync always", "auto-aof-rewrite-percentage 0")
    rng = random.Random(1)
    for _ in range(3):
        connection = node.raw()
        for step in range(200):
            if step % 25 == 24:
                connection.command("CONFIG", "SET", "appendfsync", rng.choice(["always", "always", "everysec"]))
            size = 3 << 20 if step % 90 == 10 else rng.randrange(rng.choice([100, 9000, 300_000]))
            connection.command("SET", rng.random(), rng.randbytes(size))
        digest = node.cmd("DEBUG", "DIGEST")
        node.kill9()
        for kind in (PRODUCT, "redis"):
            code, said = check_aof(folder(node) / "appendonly.aof.manifest", kind=kind)
            assert code == 0, said
        node.start()
        assert node.cmd("DEBUG", "DIGEST") == digest


@pytest.mark.redoubt_only
@pytest.mark.full
def test_no_sync_beside_a_rewrite(world):
    """no-appendfsync-on-rewrite"""
    node = world.server(PRODUCT, "appendonly yes", "no-appendfsync-on-rewrite yes", "rdb-key-save-delay 100000")
    node.cmd("DEBUG", "POPULATE", "300")
    node.cmd("BGREWRITEAOF")
    wait_until(lambda: persistence(node)["current_save_keys_total"] == "300", "the rewrite has begun")
    connection = node.raw()
    connection.command("SET", "a", "1")
    # Twice the period of `everysec`.
    assert connection.command("WAITAOF", "1", "0", "2000") == [0, 0]
    node.cmd("CONFIG", "SET", "no-appendfsync-on-rewrite", "no")
    assert connection.command("WAITAOF", "1", "0", "20000") == [1, 0]
    assert persistence(node)["aof_rewrite_in_progress"] == "1"


def test_old_parts_stay_without_garbage_collection(world):
    """aof-disable-auto-gc"""
    node = world.server(PRODUCT, "appendonly yes", "aof-disable-auto-gc yes")
    rewrite(node)
    assert manifest(node).count("type h") == 2
    assert (len(parts(node, "base")), len(parts(node, "incr"))) == (2, 2)
    node.cmd("CONFIG", "SET", "aof-disable-auto-gc", "no")
    rewrite(node)
    wait_until(lambda: "type h" not in manifest(node), "the old parts are forgotten")
    wait_until(lambda: (len(parts(node, "base")), len(parts(node, "incr"))) == (1, 1), "the old parts are gone")


def test_it_is_rewritten_by_itself(world):
    node = world.server(PRODUCT, "appendonly yes", "auto-aof-rewrite-min-size 100kb", "auto-aof-rewrite-percentage 100")
    client = node.client()
    for _ in range(30):
        client.set("same key", "x" * 10000)
    wait_rewritten(node, 1)
    assert "Starting automatic rewriting of AOF on" in node.log()
    wait_until(lambda: int(persistence(node)["aof_current_size"]) < 200_000, "the file has shrunk")


@pytest.mark.parametrize("policy", ["always", "everysec"])
@pytest.mark.full
def test_kill_9_under_load(world, policy):
    """Nothing acknowledged is lost when the process dies, whenever the file is synced. It always loads."""
    node = world.server(PRODUCT, "appendonly yes", f"appendfsync {policy}", "auto-aof-rewrite-min-size 200kb",
                        "auto-aof-rewrite-percentage 50")
    rng = random.Random(7)
    for round_ in range(KILLS):
        node.cmd("FLUSHALL")
        writers = start_writers(node)
        time.sleep(rng.uniform(0.05, 0.6))
        if round_ % 4 == 3:
            try:
                node.cmd("BGREWRITEAOF")
            except redis.ResponseError:
                pass
            time.sleep(rng.uniform(0, 0.05))
        node.kill9()
        for writer in writers:
            writer.join()
        node.start()
        wait_until(lambda: persistence(node)["loading"] == "0", "it is loaded")
        for writer in writers:
            assert writer.kept() > writer.acked, f"round {round_}: writer {writer.number} has lost what was acknowledged"


@pytest.mark.full
def test_torn_tails_are_cut_and_told(world):
    node = world.server(PRODUCT, "appendonly yes", "appendfsync always")
    for n in range(20):
        node.cmd("SET", f"k{n}", "v" * 10)
    node.kill9()
    incr = parts(node, "incr")[-1]
    whole = data_of(incr)
    last = whole.rindex(b"*3\r\n")
    # Where the last command ends, and the lines behind it.
    ends = [last + len(encode("SET", "k19", "v" * 10))]
    ends += [at + 1 for at in range(ends[0], len(whole)) if whole[at:at + 1] == b"\n"]
    for size in range(last + 1, len(whole)):
        incr.write_bytes(whole[:size])
        mark = node.log_mark()
        node.start()
        kept = max(end for end in [last] + ends if end <= size)
        assert node.cmd("DBSIZE") == (19 if kept == last else 20)
        said = node.log_since(mark)
        if kept == size:
            assert f"The last {size - last} bytes of {incr.name} have no checksum" in said
        elif whole[kept:size] != b"#":  # That is padding.
            assert f"Lost: {incr.name}: the last {size - kept} of its {size} bytes" in said
        node.kill9()
    # Without leave it does not start.
    node.args = ["--aof-load-truncated", "no"]
    incr.write_bytes(whole[:-40])
    assert "Unexpected end of file reading the append only file" in refused_start(node)[-1]


PADDING = (b"#" * 63 + b"\n") * 1024


@pytest.mark.redoubt_only
@pytest.mark.parametrize("before", ["nothing", "redis"])
def test_a_first_batch_with_holes_is_cut_off(world, before):
    """The power fails while the first batch after a start is written. What was there before, of another program too, stays."""
    node = world.server(PRODUCT, "appendonly yes", "appendfsync always", start=False)
    keys = 0
    if before == "redis":
        other = world.server("redis", "appendonly yes", "appendfsync always")
        for n in range(50):
            other.cmd("SET", f"k{n}", n)
        other.stop()
        shutil.copytree(folder(other), folder(node))
        keys = 50
    node.start()
    node.cmd("SET", "torn", "v" * 3000)
    node.kill9()
    incr = parts(node, "incr")[-1]
    whole = incr.read_bytes()
    # Where the batch begins: what is before it was synced before it.
    begin = whole.index(b"\n", whole.rindex(b"#CRC:", 0, whole.index(b"torn"))) + 1
    hole = (begin // 512 + 1) * 512 if before == "redis" else begin
    end = (hole // 512 + 1) * 512
    incr.write_bytes(whole[:hole] + PADDING[hole % 64:][:end - hole] + whole[end:])
    node.start()
    assert node.cmd("DBSIZE") == keys
    assert "the power failed while its last" in node.log()


def test_an_open_transaction_is_cut_whole(world):
    node = world.server(PRODUCT, "appendonly yes", "appendfsync always")
    node.cmd("SET", "before", "1")
    node.kill9()
    incr = parts(node, "incr")[-1]
    whole = data_of(incr)
    incr.write_bytes(whole + encode("MULTI") + encode("SET", "half", "1") + encode("SET", "half2", "1"))
    node.start()
    assert node.cmd("DBSIZE") == 1
    assert "a transaction without its EXEC (2 commands in it)" in node.log()
    node.kill9()
    assert data_of(incr) == whole


@pytest.mark.redoubt_only
def test_every_flipped_bit_is_found(world):
    """In the middle of the file and in its checksums; check-aof finds the same, and --fix mends it."""
    node = world.server(PRODUCT, "appendonly yes", "appendfsync always")
    for n in range(30):
        node.cmd("SET", f"key:{n}", f"value:{n}")
    node.kill9()
    incr = parts(node, "incr")[-1]
    whole = data_of(incr)
    rng = random.Random(3)
    for at in rng.sample(range(len(whole) - 1), 40):
        broken = bytearray(whole)
        broken[at] ^= 1 << rng.randrange(8)
        incr.write_bytes(broken)
        code, said = check_aof(incr)
        assert code == 1, f"byte {at} of {len(whole)}: {said}"
        # The server cuts nothing off unasked, and tells the same loss.
        lost = re.search(r"diff=(\d+)", said).group(1)
        assert f"that loses the last {lost} of its {len(whole)} bytes" in refused_start(node)[-2]
        assert incr.read_bytes() == broken
    at = whole.index(b"value:3")
    broken = bytearray(whole)
    broken[at + 6] ^= 1
    incr.write_bytes(broken)
    lines = refused_start(node)
    assert "Bad file format reading the append only file" in lines[-1]
    assert "wrong checksum of the bytes from offset" in lines[-2] and "expected" in lines[-2] and "found" in lines[-2]
    code, said = check_aof(incr, "--fix", answer="y\n")
    assert code == 0 and "Successfully truncated AOF" in said, said
    node.start()
    # Everything before the damage is there.
    assert node.cmd("GET", "key:2") == "value:2" and node.cmd("GET", "key:3") is None


@pytest.mark.redoubt_only
def test_a_length_that_reaches_beyond_the_end_is_no_torn_tail(world):
    node = world.server(PRODUCT, "appendonly yes", "appendfsync always")
    for n in range(5):
        node.cmd("SET", f"key:{n}", "v" * 1000)
    node.kill9()
    incr = parts(node, "incr")[-1]
    broken = incr.read_bytes().replace(b"$1000", b"$9000", 1)
    incr.write_bytes(broken)
    assert "expected an argument that ends before its checksum, found one of 9000 bytes" in refused_start(node)[-2]
    assert incr.read_bytes() == broken


@pytest.mark.redoubt_only
@pytest.mark.parametrize("preamble", ["yes", "no"])
def test_a_flipped_bit_in_the_base_is_found(world, preamble):
    node = world.server(PRODUCT, "appendonly yes", f"aof-use-rdb-preamble {preamble}")
    node.cmd("SET", "key", "value")
    rewrite(node)
    node.kill9()
    base = parts(node, "base")[-1]
    assert check_aof(folder(node) / "appendonly.aof.manifest", kind="redis")[0] == 0
    base.write_bytes(base.read_bytes().replace(b"value", b"walue"))
    assert {"yes": "CRC error", "no": "wrong checksum"}[preamble] in refused_start(node)[-2]
    assert check_aof(folder(node) / "appendonly.aof.manifest")[0] == 1


@pytest.mark.root
def test_a_rewrite_that_cannot_begin_is_refused(world):
    failed = "ERR Can't execute an AOF background rewriting. Please check the server logs for more information."
    node = world.server(PRODUCT, "appendonly yes")
    bind = ["mount", "--bind", str(folder(node)), str(folder(node))]
    if subprocess.run(bind, capture_output=True).returncode != 0:
        pytest.skip("no mount to be had")
    try:
        subprocess.run(["mount", "-o", "remount,bind,ro", str(folder(node))], check=True)
        assert node.raw().command("BGREWRITEAOF") == failed
    finally:
        subprocess.run(["umount", "-l", str(folder(node))], capture_output=True)
    rewrite(node)


def test_a_file_in_the_place_of_the_folder(world):
    """Who has no append-only file does not mind; it can't be turned on."""
    node = world.server(PRODUCT, start=False)
    folder(node).write_text("something else")
    node.start()
    assert node.raw().command("BGREWRITEAOF").startswith("ERR Can't execute an AOF background rewriting.")
    refused = node.raw().command("CONFIG", "SET", "appendonly", "yes")
    assert refused.endswith("Unable to turn on AOF. Check server logs.")
    assert folder(node).read_text() == "something else"


def test_broken_manifests_are_refused(world):
    node = world.server(PRODUCT, "appendonly yes")
    node.cmd("SET", "a", "1")
    node.stop()
    path = folder(node) / "appendonly.aof.manifest"
    good = path.read_text()
    for text, said in [
        ("", "Found an empty AOF manifest"),
        ("nonsense\n", "Invalid AOF manifest file format"),
        (good.replace("type b", "type x"), "Unknown AOF file type"),
        (good + "file other.2.base.rdb seq 2 type b\n", "Found duplicate base file information"),
        (good + "file other.1.incr.aof seq 1 type i\n", "Found a non-monotonic sequence number"),
        (good + "file gone.2.incr.aof seq 2 type i\n", "No such file or directory"),
    ]:
        path.write_text(text)
        node.start(wait=False)
        assert node.process.wait(30) == 1, text
        node.process = None
        assert said in node.log(), said
    # Numbers as strtoll reads them.
    path.write_text(good.replace("seq 1 type b", "seq +1 type b").replace("seq 1 type i", "seq 1x type i"))
    node.start()
    assert node.cmd("GET", "a") == "1"


@pytest.mark.redoubt_only
@pytest.mark.parametrize("policy", ["always", "everysec"])
def test_full_disk(world, policy):
    """On a full disk writers are refused and readers served; when there is room again it goes on, and nothing acknowledged is lost."""
    disk = world.disk("tmpfs", 1)
    node = world.server(PRODUCT, start=False)
    node.write_config(['save ""', "appendonly yes", f"appendfsync {policy}", "auto-aof-rewrite-percentage 0",
                       "enable-debug-command yes", f"dir {disk.dir}"])
    node.start()
    ballast = disk.dir / "ballast"
    ballast.write_bytes(b"x" * 500_000)
    acked, refused = [], None
    node.cmd("DEBUG", "SET-ACTIVE-EXPIRE", 0)
    node.cmd("SET", "expires", 1, "PX", 1)
    connection = node.raw()
    for n in range(2000):
        connection.send(encode("SET", f"k{n}", "v" * 2000))
        answered = lambda: select.select([connection.socket], [], [], 0.1)[0]
        wait_until(lambda: answered() or persistence(node)["aof_last_write_status"] == "err", "a reply, or a full disk")
        if not answered():
            break  # It waits at the gate: executed, not acknowledged.
        reply = connection.read()
        if isinstance(reply, RespError):
            refused = reply
            break
        acked.append(n)
    assert len(acked) > 10
    other = node.raw()

    def refusal():
        reply = other.command("SET", "x", "1")
        return reply if isinstance(reply, RespError) else None

    refused = refused or wait_until(refusal, "writers are refused")
    assert refused.startswith("MISCONF Errors writing to the AOF file: No space left on device"), refused
    assert other.command("PING").startswith("MISCONF")
    assert other.command("GET", f"k{acked[0]}") == b"v" * 2000
    assert other.command("GET", "expires") is None and other.command("PUBLISH", "a", "b") == 0
    assert persistence(node)["aof_last_write_status"] == "err"
    ballast.unlink()
    wait_until(lambda: persistence(node)["aof_last_write_status"] == "ok", "it recovers by itself")
    node.wait_log("AOF write error looks solved")
    assert other.command("SET", "after", "1") == b"OK"
    node.kill9()
    node.start()
    client = node.client()
    assert client.get("after") == "1"
    for n in acked:
        assert client.get(f"k{n}") == "v" * 2000, n


@pytest.mark.redoubt_only
@pytest.mark.full
def test_a_replica_with_a_full_disk_goes_on_in_memory(world):
    """What its file can't take is bounded; nothing counts as on disk until there is a new file, and the old one is no trap."""
    disk = world.disk("tmpfs", 8)
    master = world.server(PRODUCT, name="master")
    replica = world.server(PRODUCT, "appendonly yes", "replica-aof-memory-max 1mb", f"dir {disk.dir}",
                           f"replicaof 127.0.0.1 {master.port}", name="replica")
    replica.wait_link_up()
    wait_aof_complete(replica)
    connection = master.raw()

    def write(times):
        for n in range(times):
            connection.command("SET", f"k{n % 50}", f"{n}:" + "v" * 20_000)

    write(10)
    ballast = disk.fill()
    write(1000)
    wait_until(lambda: "exceeds replica-aof-memory-max" in replica.log(), "the file is given up")
    write(1000)
    wait_until(lambda: replica.cmd("GET", "k49") == master.cmd("GET", "k49"), "the replica follows")
    # Of 40 MB. Between two looks some more may come than is allowed.
    assert int(persistence(replica)["aof_buffer_length"]) < 16 << 20
    assert int(replica.info("memory")["mem_not_counted_for_evict"]) < 16 << 20
    assert persistence(replica)["aof_last_write_status"] == "err"
    assert replica.log().count("exceeds replica-aof-memory-max") == 1
    assert connection.command("WAITAOF", "0", "1", "1500") == [0, 0]
    # Whoever starts from the old file is behind, and knows it.
    ballast.unlink()
    replica.kill9()
    replica.start()
    replica.wait_link_up()
    wait_until(lambda: replica.digest() == master.digest(), "the replica has the same data")
    wait_aof_complete(replica)
    write(1)
    assert connection.command("WAITAOF", "0", "1", "20000") == [0, 1]
    before = master.digest()
    replica.kill9()
    replica.args = ["--replicaof", "no", "one"]
    replica.start()
    assert replica.digest() == before


@pytest.mark.redoubt_only
def test_waitaof(world):
    node = world.server(PRODUCT, "appendonly yes", "appendfsync everysec")
    connection = node.raw()
    assert connection.command("SET", "a", "1") == b"OK"
    assert connection.command("WAITAOF", "1", "0", "0") == [1, 0]
    node.cmd("CONFIG", "SET", "appendfsync", "no")
    connection.command("SET", "a", "2")
    assert connection.command("WAITAOF", "1", "0", "50") == [0, 0]
    node.cmd("CONFIG", "SET", "appendfsync", "always")
    connection.command("SET", "a", "3")
    assert connection.command("WAITAOF", "1", "0", "0") == [1, 0]
    assert connection.command("WAITAOF", "2", "0", "0") == "ERR value is out of range, value must between 0 and 1"
    replica = world.server(PRODUCT, "appendonly yes", f"replicaof 127.0.0.1 {node.port}", name="replica")
    replica.wait_link_up()
    wait_aof_complete(replica)
    connection.command("SET", "b", "1")
    assert connection.command("WAITAOF", "1", "1", "20000") == [1, 1]
    assert replica.cmd("GET", "b") == "1"
    refused = replica.raw().command("WAITAOF", "1", "0", "0")
    assert refused.startswith("ERR WAITAOF cannot be used with replica instances.")
    plain = world.server(PRODUCT, name="plain")
    assert plain.raw().command("WAITAOF", "1", "0", "0") == (
        "ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.")
    assert plain.raw().command("WAITAOF", "0", "0", "0") == [0, 0]


@pytest.mark.redoubt_only
def test_waitaof_counts_no_replica_before_its_file_is_whole(world):
    """A replica that is killed while its first base is being written starts without data."""
    master = world.server(PRODUCT, name="master")
    master.cmd("DEBUG", "POPULATE", "300")
    replica = world.server(PRODUCT, "appendonly yes", name="replica")
    replica.cmd("CONFIG", "SET", "rdb-key-save-delay", "100000")
    replica.cmd("REPLICAOF", "127.0.0.1", str(master.port))
    replica.wait_link_up()
    connection = master.raw()
    connection.command("SET", "important", "1")
    # Longer than an acknowledgement takes that comes by itself.
    assert connection.command("WAITAOF", "0", "1", "2500") == [0, 0]
    assert persistence(replica)["aof_pending_rewrite"] == "1"
    replica.cmd("CONFIG", "SET", "rdb-key-save-delay", "0")
    assert connection.command("WAITAOF", "0", "1", "20000") == [0, 1]
    replica.kill9()
    replica.args = ["--replicaof", "no", "one"]
    replica.start()
    assert replica.cmd("GET", "important") == "1"


@pytest.mark.parametrize("kinds", [(PRODUCT, PRODUCT), ("redis", PRODUCT)], ids="-".join)
def test_a_replica_keeps_a_file_of_its_own(world, kinds):
    master = world.server(kinds[0], name="master")
    fill(master)
    replica = world.server(kinds[1], "appendonly yes", f"replicaof 127.0.0.1 {master.port}", name="replica")
    replica.wait_link_up()
    client = master.client(db=4)
    with client.pipeline(transaction=True) as pipe:
        pipe.set("t1", 1).incr("t2").execute()
    client.set("short", "1", px=50)
    client.publish("channel", "no write")
    master.cmd("SET", "last", "1")
    wait_until(lambda: replica.cmd("GET", "last") == "1", "the replica has it")
    wait_aof_complete(replica)
    wait_until(lambda: client.exists("short") == 0 and replica.client(db=4).dbsize() == 2, "the key has expired")
    master.cmd("SET", "very last", "1")
    wait_until(lambda: replica.cmd("GET", "very last") == "1", "the replica has it")
    before = replica.digest()
    assert before == master.digest()
    # TERM brings everything to disk.
    assert replica.stop() == 0
    assert b"no write" not in parts(replica, "incr")[-1].read_bytes()
    master.stop()
    replica.args = ["--replicaof", "no", "one"]
    replica.start()
    assert replica.digest() == before


def test_expired_and_evicted_keys_stay_away(world):
    node = world.server(PRODUCT, "appendonly yes", "appendfsync always")
    client = node.client()
    client.set("gone", "1", px=20)
    client.set("stays", "1")
    wait_until(lambda: client.dbsize() == 1, "the key has expired")
    wait_until(lambda: b"DEL" in parts(node, "incr")[-1].read_bytes(), "the removal is in the file")
    node.kill9()
    node.start()
    assert node.client().keys() == ["stays"]


@pytest.mark.redoubt_only
def test_effects_for_the_file_alone(world):
    """redis.set_repl: what is for the file alone is in it, what is for replicas alone is not."""
    node = world.server(PRODUCT, "appendonly yes", "appendfsync always")
    node.cmd("EVAL", "redis.set_repl(redis.REPL_AOF); redis.call('set','aof',1); redis.set_repl(redis.REPL_REPLICA);"
                     "redis.call('set','replica',1); redis.set_repl(redis.REPL_ALL); redis.call('set','all',1)", "0")
    node.kill9()
    node.start()
    assert sorted(node.client().keys()) == ["all", "aof"]


@pytest.mark.redoubt_only
def test_truncation_to_a_moment(world):
    node = world.server(PRODUCT, "appendonly yes", "appendfsync always", "aof-timestamp-enabled yes")
    node.cmd("SET", "early", "1")
    stamp = int(time.time())
    wait_until(lambda: time.time() > stamp + 2, "time passes")
    node.cmd("SET", "late", "1")
    node.kill9()
    code, said = check_aof(folder(node) / "appendonly.aof.manifest", "--truncate-to-timestamp", str(stamp))
    assert code == 0 and f"to timestamp {stamp}" in said, said
    node.start()
    assert node.client().keys() == ["early"]


@pytest.mark.parametrize("file", ["commands", "base", "dump.rdb"])
def test_loading_is_told(world, file):
    """While a file is loaded clients are told so, and INFO shows how far it is."""
    often = "loading-process-events-interval-bytes 1024"
    node = world.server(PRODUCT, f"appendonly {'no' if file == 'dump.rdb' else 'yes'}", often)
    with node.client().pipeline(transaction=False) as pipe:
        for n in range(30_000):
            pipe.set(f"key:{n}", "x" * 20)
        pipe.execute()
    if file == "base":
        rewrite(node)
    node.cmd("SAVE")
    assert node.stop() == 0
    node.args = ["--key-load-delay", "2000"]
    node.start(wait=False)
    wait_until(lambda: persistence(node)["loading"] == "1", "it loads")
    assert node.raw().command("GET", "key:0") == "LOADING Redis is loading the dataset in memory"
    assert int(persistence(node)["loading_total_bytes"]) > 300_000
    node.cmd("CONFIG", "SET", "key-load-delay", "0")
    wait_until(lambda: persistence(node)["loading"] == "0", "it is loaded")
    assert node.cmd("DBSIZE") == 30_000


@pytest.mark.redoubt_only
@pytest.mark.parametrize("policy", ["always", "everysec"])
@pytest.mark.full
def test_a_disk_that_hangs_is_a_reason_for_a_failover(world, policy):
    """The master answers PING and nobody who writes. Redis's answers nobody, and is replaced for that."""
    disk = world.disk("ext4", 64)
    master = world.server(PRODUCT, f"dir {disk.dir}", "appendonly yes", f"appendfsync {policy}", name="master")
    replica = world.server(PRODUCT, f"replicaof 127.0.0.1 {master.port}", name="replica")
    replica.wait_link_up()
    sentinel = world.sentinel(
        PRODUCT, f"sentinel monitor mymaster 127.0.0.1 {master.port} 1", f"sentinel myid {'a' * 40}",
        "sentinel down-after-milliseconds mymaster 3000",
    )
    wait_until(lambda: sentinel.cmd("SENTINEL", "REPLICAS", "mymaster"), "the replica is known")
    writer = master.raw()
    assert writer.command("SET", "key", "before") == b"OK"
    wait_until(lambda: replica.cmd("GET", "key") == "before", "it is replicated")
    # A short one is none.
    disk.freeze()
    time.sleep(0.5)
    assert master.cmd("PING")
    disk.freeze(False)
    time.sleep(1.5)
    assert "+sdown" not in sentinel.log()
    disk.freeze()
    writer.send(encode("SET", "key", "after"))
    replica.wait_role("master")
    wait_until(lambda: sentinel.master_addr()[1] == replica.port, "the sentinel names it")
    assert replica.client().set("key", "new")
    if policy == "always":
        # The client is sent away to the new one. (Under `everysec` its thread is in the write that hangs.)
        with pytest.raises(ConnectionError):
            writer.read()
    # A worker that hangs in its write may have led to the failover sooner.
    master.wait_log("The disk has not answered")
    disk.freeze(False)
    master.wait_replica_of(replica)
    wait_until(lambda: master.cmd("GET", "key") == "new", "the old master follows")
    master.wait_log("The disk is responding again")


@pytest.mark.parametrize("kind", [PRODUCT, "redis"])
def test_loading_can_be_slowed_down(world, kind):
    """key-load-delay: microseconds behind each key of an RDB and each command of an append-only file."""
    node = world.server(kind, "appendonly yes")
    for n in range(300):
        node.cmd("SET", f"key:{n}", "x")
    took = lambda *words: (time.monotonic(), node.cmd(*words), time.monotonic())
    for words in (("DEBUG", "RELOAD"), ("DEBUG", "LOADAOF")):
        node.cmd("CONFIG", "SET", "key-load-delay", 2000)
        began, reply, ended = took(*words)
        assert reply == "OK" and ended - began > 0.6, words
        # One microsecond for one key of a million. Read as a delay, it would take five minutes.
        node.cmd("CONFIG", "SET", "key-load-delay", -1_000_000)
        assert node.cmd(*words) == "OK", words
    assert node.cmd("DBSIZE") == 300


@pytest.mark.parametrize("kind", [PRODUCT, "redis"])
def test_writing_can_be_slowed_down(world, kind):
    """DEBUG AOF-FLUSH-SLEEP: a disk that takes its time."""
    node = world.server(kind, "appendonly yes", "enable-debug-command yes")
    assert node.cmd("DEBUG", "AOF-FLUSH-SLEEP", 300_000) == "OK"
    began = time.monotonic()
    node.cmd("SET", "a", "1")
    assert time.monotonic() - began > 0.3
    assert node.cmd("DEBUG", "AOF-FLUSH-SLEEP", 0) == "OK"
    assert node.cmd("SET", "a", "1") == "OK"


@pytest.mark.parametrize("kind", [PRODUCT, "redis"])
@pytest.mark.parametrize("behavior", ["ignore", "panic", "panic-on-replicas"])
def test_a_command_of_the_file_that_fails(world, kind, behavior):
    """propagation-error-behavior: it is told, and may end the process."""
    node = world.server(kind, "appendonly yes", f"propagation-error-behavior {behavior}")
    node.cmd("SET", "a", "1")
    wait_until(lambda: b"SET" in parts(node, "incr")[-1].read_bytes(), "the write is in the file")
    node.kill9()
    with open(parts(node, "incr")[-1], "ab") as file:
        file.write(encode("LPUSH", "a", "x") + encode("SET", "b", "2"))
    node.start(wait=False)
    node.wait_log("== CRITICAL == This server is sending an error to its AOF-loading-client: .* 'lpush'")
    if behavior == "panic":
        assert node.process.wait(30) != 0
        assert "This server panicked sending an error to its AOF-loading-client after processing the command 'lpush'" in node.log()
    else:
        node.wait_ready()
        assert node.cmd("GET", "b") == "2" and node.cmd("INFO", "stats").count("unexpected_error_replies:1") == 1
