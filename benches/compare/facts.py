"""Collects the machine and run details that are published with the results."""

import datetime
import hashlib
import os
import pathlib
import platform
import shutil
import subprocess

import kafka
from harness import rabbitmq


def first(path, prefix):
    for line in pathlib.Path(path).read_text().splitlines():
        if line.startswith(prefix):
            return line.split(":", 1)[1].strip()
    return "unknown"


def output(*command):
    done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False, cwd=kafka.ROOT)
    return done.stdout.strip() if done.returncode == 0 else ""


def commit():
    """Returns the checked-out commit, marked if files other than documentation differ from it."""
    changed = output("git", "status", "--porcelain", "--untracked-files=no", "--", ":!docs", ":!*.md")
    return (output("git", "rev-parse", "--short", "HEAD") or "unknown") + (" (modified)" if changed else "")


def kafka_name(options):
    if not options.kafka:
        return None
    return f"Apache Kafka {kafka.version()} on JDK {output('java', '--version').split()[1]}"


def mosquitto_name(options):
    if not options.mosquitto:
        return None
    usage = subprocess.run([options.mosquitto, "-h"], capture_output=True, text=True, check=False).stdout
    return usage.partition("\n")[0].replace(" version", "")


def cpu_ticks():
    """Returns the steal time and the total time of all CPUs since boot. Steal is the eighth column of /proc/stat."""
    ticks = [int(column) for column in pathlib.Path("/proc/stat").read_text().split()[1:9]]
    return ticks[-1], sum(ticks)


def file_system(directory):
    """Returns the type. For ext4, in which the journal is optional, it says whether there is one."""
    kind, number = output("df", "--output=fstype", directory).split()[-1], directory.stat().st_dev
    device = pathlib.Path(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}").resolve().name
    if (task := pathlib.Path(f"/sys/fs/ext4/{device}/journal_task")).exists():
        kind += " without a journal" if task.read_text().strip() == "<none>" else " with a journal"
    return kind + (" on a loop device" if device.startswith("loop") else "")


def gather(options, directory):
    memory_gib = int(first("/proc/meminfo", "MemTotal").split()[0]) / 1024 / 1024
    sizes = ("nice", "seconds", "sustained_seconds", "burst_mb", "pairs", "read_mb", "logs_mb", "restart_mb", "journal_mib",
             "deletion_mib", "fleet_scale")
    return {
        "date": datetime.datetime.now(datetime.timezone.utc).strftime("%Y-%m-%d %H:%M UTC"),
        "commit": commit(),
        "binary_sha256": hashlib.sha256(pathlib.Path(options.highwater).read_bytes()).hexdigest(),
        "kafka": kafka_name(options),
        "mosquitto": mosquitto_name(options),
        "nats": options.nats and output(options.nats, "--version").replace("nats-server: v", "NATS "),
        "rabbitmq": options.rabbitmq and f"RabbitMQ {rabbitmq.version(options.rabbitmq)}",
        "cpu": first("/proc/cpuinfo", "model name"),
        "cores": os.cpu_count(),
        "memory_gib": round(memory_gib, 1),
        "file_system": file_system(directory) + (", each fsync delayed by 1 ms" if options.slow_fsync else ""),
        "disk_free_gb": round(shutil.disk_usage(directory).free / 1e9),
        "kernel": platform.release().split("-")[0],
        "load_average": [round(load, 1) for load in os.getloadavg()],
        **{name: getattr(options, name) for name in sizes},
    }
