"""An ext4 file system on a loop device, for tests and benchmarks of what reaches the device. It needs root."""

import os
from pathlib import Path

from .checks import eventually
from .process import run

# Columns of a block device's `stat` file (Linux, Documentation/block/stat.rst).
WRITES, WRITTEN_SECTORS, IN_FLIGHT, DISCARDS = 4, 6, 8, 11
SECTOR_BYTES = 512


class LoopDevice:
    """A new file system in a sparse image. It is mounted at `path` inside a `with` block."""

    def __init__(self, directory, size="16G"):
        self.image, self.path = directory / "ext4.img", directory / "ext4"
        self.path.mkdir(parents=True)
        # With lazy initialisation, the kernel would write the inode tables in the background.
        run("mkfs.ext4", "-q", "-b", 4096, "-E", "lazy_itable_init=0,lazy_journal_init=0", self.image, size)

    def __enter__(self):
        self.mount()
        return self

    def __exit__(self, *_):
        if self.path.is_mount():
            run("umount", "--lazy", self.path)

    def mount(self):
        """The kernel frees the loop device when it is unmounted."""
        run("mount", "-o", "loop", self.image, self.path)

    def counters(self, *columns):
        device = self.path.stat().st_dev
        values = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()
        assert int(values[WRITES]), "the kernel does not count the I/O of this loop device"
        return [int(values[column]) for column in columns]

    def written_bytes(self):
        return self.counters(WRITTEN_SECTORS)[0] * SECTOR_BYTES

    def snapshot(self):
        """Returns a copy of the device at one point in time, without what is only in the file system's page cache.

        Freezing the file system would flush it. Instead, the copy is repeated until no write overlaps it."""
        copy = self.image.with_suffix(".copy")

        def is_copied():
            before = self.counters(IN_FLIGHT, WRITES, DISCARDS)
            if before[0]:
                return False
            run("cp", "--sparse=always", "--remove-destination", self.image, copy)
            return self.counters(IN_FLIGHT, WRITES, DISCARDS) == before

        eventually(is_copied, "a copy of the image without a concurrent write", 60, 0.01)
        return copy

    def restore(self, snapshot):
        """Mounts `snapshot` in place of the file system, in which no file may be open."""
        run("umount", self.path)
        snapshot.replace(self.image)
        self.mount()
