"""Measures, without a broker, how fast the machine makes appends to many files durable: with and without a journal."""

import concurrent.futures
import contextlib
import itertools
import mmap
import os
import shutil
import statistics
import tempfile
import time

from machine import buffer, repeat

# name -> files, bytes of a batch, batches in a commit. A commit has half of what the load of that name has in flight.
SHAPES = {"bulk": (8, 16 << 10, 10), "keyed": (200, 2 << 10, 500), "many": (32, 16 << 10, 32)}
SYNC_THREADS = 8
BLOCK_BYTES = 4096

# As in machine.py.
LINES = [
    ("4 KiB direct write to a preallocated journal, and `fdatasync`", ("journal_commit_ms", "ms (p50)")),
    ("the same while the kernel frees page cache, but no disk block", ("eviction_commit_ms", "ms (longest)")),
    *[(f"durable appends to {files} files, {count} of {size >> 10} KiB per commit",
       (f"files_{name}_mb_s", "MB/s with an `fdatasync` of each file"), (f"journal_{name}_mb_s", "MB/s through a journal"),
       (f"journal_{name}_cpu_s_gb", "CPU s/GB for the latter")) for name, (files, size, count) in SHAPES.items()],
]


class Journal:
    """A file that is written in full once, and then overwritten in a cycle."""

    def __init__(self, path, size):
        self.file, self.size, self.position = os.open(path, os.O_CREAT | os.O_WRONLY | os.O_DIRECT, 0o600), size, 0
        path.unlink()
        self.data = memoryview(mmap.mmap(-1, 1 << 20))
        self.data[:] = os.urandom(1 << 20)
        for _ in range(size >> 20):
            self.commit(1 << 20)

    def commit(self, size):
        if self.position + size > self.size:
            self.position = 0
        self.position += os.pwrite(self.file, self.data[:size], self.position)
        os.fdatasync(self.file)

    def close(self):
        os.close(self.file)


def durable_appends(directory, shape, seconds, journal=None):
    """Appends one group of batches while the previous one is committed. Returns MB/s and CPU s/GB.

    With a `journal`, the files are fsynced in the background whenever half of it has been written, and at the end."""
    file_count, size, count = shape
    directory.mkdir()
    with contextlib.ExitStack() as stack:
        stack.callback(shutil.rmtree, directory)
        files = [stack.enter_context(open(directory / str(number), "wb", buffering=0)) for number in range(file_count)]
        pool = stack.enter_context(concurrent.futures.ThreadPoolExecutor(SYNC_THREADS + 1))

        def sync_files():
            return [pool.submit(list, map(os.fdatasync, files[at::SYNC_THREADS])) for at in range(SYNC_THREADS)]

        data, turns, written, commit, reclaim = buffer(size), itertools.cycle(files), 0, [], []
        os.sync()
        begun, cpu = time.perf_counter(), time.process_time()
        while time.perf_counter() - begun < seconds:
            for file in itertools.islice(turns, count):
                file.write(data)
            written += size * count
            wait(commit)
            commit = [pool.submit(journal.commit, size * count)] if journal else sync_files()
            if journal and written % (journal.size // 2) < size * count:
                wait(reclaim)
                reclaim = sync_files()
        wait(commit + reclaim + sync_files())
        return written / 1e6 / (time.perf_counter() - begun), (time.process_time() - cpu) / written * 1e9


def wait(futures):
    for future in futures:
        future.result()


def through_journal(bench, name):
    """Records the disk's limit for the load `name`. The row of that load calls this between its bursts."""
    with contextlib.closing(Journal(bench.directory / "journal", bench.options.journal_mib << 20)) as journal:
        mb_s, cpu = durable_appends(bench.directory / "appends", SHAPES[name], 2 * bench.options.seconds, journal)
    os.sync()
    bench.record("machine", "machine", {f"journal_{name}_mb_s": mb_s, f"journal_{name}_cpu_s_gb": cpu})


def journal_limits(bench):
    """Limits of the machine: a commit to a journal, and appends to many files with an fsync of each."""
    seconds = bench.options.seconds
    with contextlib.closing(Journal(bench.directory / "journal", bench.options.journal_mib << 20)) as journal:
        figures = {"journal_commit_ms": statistics.median(repeat(seconds / 6, lambda: journal.commit(BLOCK_BYTES))) * 1e3}
    for name, shape in SHAPES.items():
        figures[f"files_{name}_mb_s"], _ = durable_appends(bench.directory / "appends", shape, seconds / 2)
    bench.record("machine", "machine", figures)


def eviction_limit(bench):
    """Limit of the machine: the longest commit while as much page cache is freed as in the deletion row."""
    size, step = 3 * bench.options.deletion_mib << 20, buffer(8 << 20)
    with (contextlib.closing(Journal(bench.directory / "journal", 8 << 20)) as journal,
          tempfile.TemporaryFile(dir=bench.directory) as sparse, concurrent.futures.ThreadPoolExecutor(1) as pool):
        sparse.truncate(size)
        while sparse.readinto(step):
            pass
        # The broker's highest pace on three nodes.
        seconds = size / 750e6
        commits = pool.submit(repeat, 1.3 * seconds, lambda: journal.commit(BLOCK_BYTES))
        for position in range(0, size, len(step)):
            os.posix_fadvise(sparse.fileno(), position, len(step), os.POSIX_FADV_DONTNEED)
            time.sleep(seconds * len(step) / size)
        bench.record("machine", "machine", {"eviction_commit_ms": max(commits.result()) * 1e3})
