"""Commands that read many keys see one moment, while another thread writes."""

import threading

import pytest

from harness import encode

pytestmark = pytest.mark.redoubt_only


class Repeater:
    """Sends the same commands until it is closed."""

    def __init__(self, connection, *commands):
        self.rounds, self.is_over = 0, False
        self.thread = threading.Thread(target=self._run, args=(connection, commands * 50))
        self.thread.start()

    def _run(self, connection, commands):
        while not self.is_over:
            connection.send(b"".join(encode(*words) for words in commands))
            for _ in commands:
                connection.read()
            self.rounds += 1

    def close(self):
        self.is_over = True
        self.thread.join()


def test_a_key_that_is_being_renamed_is_seen_once(world):
    reader, writer = world.server("redoubt", "threads 2").on_two_workers()
    assert reader.command("SET", "name0", 1) == b"OK"
    renames = world.background(Repeater(writer, *(("RENAME", f"name{n}", f"name{(n + 1) % 8}") for n in range(8))))
    while renames.rounds < 100:
        reader.send((encode("KEYS", "*") + encode("DBSIZE") + encode("RANDOMKEY")) * 20)
        for _ in range(20):
            assert (len(reader.read()), reader.read(), reader.read()[:4]) == (1, 1, b"name")


def test_a_long_sort_reads_its_patterns_at_one_moment(world):
    reader, writer = world.server("redoubt", "threads 2").on_two_workers()
    assert reader.command("RPUSH", "list", *[1] * 6000) == 6000 and reader.command("SET", "value1", 0) == b"OK"
    world.background(Repeater(writer, ("INCR", "value1")))
    seen = set()
    while len(seen) < 5:
        [value] = set(reader.command("SORT", "list", "BY", "value*", "GET", "value*"))
        seen.add(value)
