"""The group's archive, and moments whose data a restore must bring back."""

import contextlib
import os
from dataclasses import dataclass

from backup_support import RECOVERY, Archive, contents, moment
from harness import PRODUCT, wait_until


def read_data(node):
    """The keys of the databases 0 and 1, and the version of the application's function."""
    return contents([node], (0, 1)) | {"function": node.cmd("FCALL", "version", 1, "key")}


@dataclass
class Moment:
    series: int
    time: int
    data: dict


class Backups:
    def __init__(self, fleet):
        self.fleet, self.archive = fleet, Archive(fleet.world, fleet.archive)
        self.series, self.moments = 0, []
        self.reader = fleet.world.server(PRODUCT, name="restored", start=False)

    def record(self, data):
        """The load must be paused."""
        self.moments.append(Moment(self.series, moment(), data))

    def wait_past(self, time):
        def is_past():
            listing = self.archive.list()
            assert listing["number"] <= self.series, "the archive takes the group for another"
            return listing["number"] == self.series and (listing["newest"] or 0) >= time
        wait_until(is_past, f"series {self.series} of the archive reaches {time}", RECOVERY, 0.2)

    def writers(self):
        """The machine whose child process writes the archive, unless that is changing."""
        if not self.fleet.source and (follower := self.archive.list()["follower"]):
            with contextlib.suppress(ProcessLookupError):
                return [machine for machine in self.fleet.machines if machine.pid == os.getpgid(follower["pid"])]
        return []

    def _restore(self, series, *words):
        self.archive.run("restore", "--yes", *["--series", series] * (self.series > 1), *words)

    def _target(self, machine):
        self.archive.environment["REDISCLI_AUTH"] = self.fleet.passwords["default"]
        return "--to", machine.address, *self.fleet.tool_options()

    def hand_over(self, machine):
        """The machine's group may not have a master yet."""
        def has_master():
            output = self.archive.run("hand-over", "--yes", *self._target(machine), status=None)
            if "cannot find the master" in output:
                raise OSError(output)
            assert f"as series {self.series + 1}" in output, output
            return True
        wait_until(has_master, "the new group has a master", RECOVERY, 0.5)

    def restore_into(self, machine, series, *words):
        self._restore(series, *self._target(machine), *words)

    def restore_to_file(self, series, *words):
        file, layout = self.reader.dir / "dump.rdb", ["--real-databases"] if self.fleet.shards else []
        self._restore(series, *words, "--output", file, *layout)
        return file

    def rehearse(self, recorded):
        """Restores a moment to a file, and reads that with a single server."""
        self.wait_past(recorded.time)
        file = self.restore_to_file(recorded.series, "--until", f"@{recorded.time / 1000:.3f}")
        restored = read_data(self.reader.start())
        assert restored == recorded.data, f"the restore of the moment {recorded.time} differs"
        self.reader.kill9()
        file.unlink()
