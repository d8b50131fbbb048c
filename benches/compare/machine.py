"""Measures the limits of the machine itself, without a broker."""

import concurrent.futures
import mmap
import os
import socket
import statistics
import time

MIB = 1 << 20
SYNCED_FILES = 32

# description, then its figures as (metric, text after the number)
LINES = [
    ("loopback TCP, one connection, 1 MiB writes", ("loopback_mb_s", "MB/s"),
     ("loopback_send_cpu_s_gb", "CPU s/GB to send"), ("loopback_receive_cpu_s_gb", "to receive")),
    ("loopback TCP, round trip of 100 B", ("round_trip_us", "µs (p50)")),
    ("one more busy process than cores", ("preempted_ms", "ms without a CPU per preemption (p50)")),
    ("page cache, 64 KiB appends", ("append_mb_s", "MB/s"), ("append_cpu_s_gb", "CPU s/GB")),
    ("disk, sustained writes to two files", ("disk_write_mb_s", "MB/s")),
    ("disk, cold sequential read", ("cold_read_mb_s", "MB/s")),
    ("`fdatasync` after a 4 KiB append", ("fdatasync_p50_ms", "ms (p50)"), ("fdatasync_p99_ms", "ms (p99)")),
    (f"`fdatasync` after 32 KiB appends, {SYNCED_FILES} files in parallel", ("parallel_fdatasync_mb_s", "MB/s")),
    ("zstd decompression, one core", ("decompress_mb_s", "MB/s for the produce row's batches"),
     ("decompress_logs_mb_s", "MB/s for JSON logs")),
    ("zstd compression at level 1, one core", ("compress_logs_mb_s", "MB/s for JSON logs")),
]


def buffer(size):
    """Returns random bytes 128 bytes past a page boundary: some CPUs copy slowly at malloc's offset of 16."""
    view = memoryview(mmap.mmap(-1, size + 128))[128:]
    view[:] = os.urandom(size)
    return view


def repeat(seconds, step):
    """Calls `step` for `seconds`; returns the duration of each call."""
    durations, end = [], time.perf_counter() + seconds
    while (begun := time.perf_counter()) < end:
        step()
        durations.append(time.perf_counter() - begun)
    return durations


def with_peer(serve, drive):
    """Runs `serve` in a child process and `drive` here, on the two ends of a TCP connection.

    Returns the result of `drive`, and the CPU seconds of this process and of the child."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        ours, (theirs, _) = socket.create_connection(listener.getsockname()), listener.accept()
    for end in (ours, theirs):
        end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    if (child := os.fork()) == 0:
        try:
            ours.close()
            serve(theirs)
        finally:
            os._exit(0)
    theirs.close()
    with ours:
        cpu = time.process_time()
        result = drive(ours)
        cpu = time.process_time() - cpu
    usage = os.wait4(child, 0)[2]
    return result, cpu, usage.ru_utime + usage.ru_stime


def loopback(seconds):
    data = buffer(MIB)

    def drain(end):
        while end.recv_into(data):
            pass

    def echo(end):
        while message := end.recv(100):
            end.send(message)

    writes, send_cpu, receive_cpu = with_peer(drain, lambda end: repeat(seconds, lambda: end.sendall(data)))
    trips, _, _ = with_peer(echo, lambda end: repeat(seconds / 2, lambda: (end.send(data[:100]), end.recv(100))))
    gb = len(writes) * MIB / 1e9
    return {"loopback_mb_s": gb * 1e3 / sum(writes), "loopback_send_cpu_s_gb": send_cpu / gb,
            "loopback_receive_cpu_s_gb": receive_cpu / gb, "round_trip_us": statistics.median(trips) * 1e6}


def preemption(seconds):
    """The time for which the scheduler suspends a busy process while every core has another one."""
    children = []
    for _ in os.sched_getaffinity(0):
        if (child := os.fork()) == 0:
            try:
                spin(seconds)
            finally:
                os._exit(0)
        children.append(child)
    gaps = spin(seconds)
    for child in children:
        os.waitpid(child, 0)
    return {"preempted_ms": statistics.median(gaps or [0]) * 1e3}


def spin(seconds):
    """Uses the CPU for `seconds`; returns the interruptions of over 0.5 ms, which are not interrupt handlers."""
    gaps, last = [], time.perf_counter()
    end = last + seconds
    while last < end:
        now = time.perf_counter()
        if now - last > 0.0005:
            gaps.append(now - last)
        last = now
    return gaps


def page_cache_and_cold_read(path, mb):
    data, count = buffer(64 << 10), mb * 1_000_000 // (64 << 10)
    # The second pass counts: in a virtual machine, the first use of a page of memory costs more.
    for _ in range(2):
        path.unlink(missing_ok=True)
        with open(path, "wb", buffering=0) as file:
            begun, cpu = time.perf_counter(), time.process_time()
            for _ in range(count):
                file.write(data)
            figures = {"append_mb_s": mb / (time.perf_counter() - begun),
                       "append_cpu_s_gb": (time.process_time() - cpu) / mb * 1e3}
    with open(path, "rb", buffering=0) as file:
        os.fsync(file.fileno())
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        data, begun = buffer(MIB), time.perf_counter()
        while file.readinto(data):
            pass
    figures["cold_read_mb_s"] = mb / (time.perf_counter() - begun)
    path.unlink()
    return figures


def synced_appends(path, file_count, size, seconds):
    """Appends to and fsyncs each file in a thread of its own. Returns MB/s and the duration of each append."""
    data, paths = buffer(size), [path.with_suffix(f".{number}") for number in range(file_count)]

    def append(one):
        with open(one, "wb", buffering=0) as file:
            return repeat(seconds, lambda: (file.write(data), os.fdatasync(file.fileno())))

    os.sync()
    with concurrent.futures.ThreadPoolExecutor(file_count) as pool:
        begun = time.perf_counter()
        durations = sorted(duration for each in pool.map(append, paths) for duration in each)
        mb_s = len(durations) * size / 1e6 / (time.perf_counter() - begun)
    for one in paths:
        one.unlink()
    return mb_s, durations


def machine(bench):
    """Limits of the machine: loopback, page cache, disk, fdatasync and zstd."""
    path, seconds = bench.directory / "machine", bench.options.seconds
    figures = loopback(seconds / 2) | preemption(seconds / 2)
    figures |= page_cache_and_cold_read(path, bench.options.read_mb)
    figures["disk_write_mb_s"], _ = synced_appends(path, 2, 32 * MIB, 2 * seconds)
    figures["parallel_fdatasync_mb_s"], _ = synced_appends(path, SYNCED_FILES, 32 << 10, seconds / 2)
    _, durations = synced_appends(path, 1, 4 << 10, seconds / 2)
    figures["fdatasync_p50_ms"] = durations[len(durations) // 2] * 1e3
    figures["fdatasync_p99_ms"] = durations[len(durations) * 99 // 100] * 1e3
    bench.record("machine", "machine", figures | bench.load("zstd"))
