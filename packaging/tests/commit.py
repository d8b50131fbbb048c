"""Tests how app/cli/build.rs finds the commit, with a program that only prints it."""

import os

from machine import REPOSITORY, equal, run


def git(checkout, *arguments):
    return run("git", "-C", checkout, "-c", "user.name=test", "-c", "user.email=test@example.org", *arguments).strip()


def commit(checkout):
    git(checkout, "commit", "--allow-empty", "-m", "test")
    return git(checkout, "rev-parse", "HEAD")


def build(sources, profile="release", variable=""):
    """Returns the recorded commit, and whether Cargo compiled anything."""
    environment = {**os.environ, "CARGO_TARGET_DIR": "target", "BUILD_COMMIT": variable}
    *messages, recorded = run("cargo", "run", "--offline", "--profile", profile, "--message-format", "json",
                              cwd=sources / "app/cli", env=environment).splitlines()
    return recorded, any('"fresh":false' in message for message in messages)


def the_build_records_the_commit_of_a_clone_a_worktree_and_an_archive(_base, work):
    clone, worktree = work / "clone", work / "worktree"
    (clone / "app/cli/src").mkdir(parents=True)
    run("cp", "--parents", ".gitattributes", "app/cli/build.rs", clone, cwd=REPOSITORY)
    (clone / "app/cli/archive-commit").write_text("$Format:%H$\n")
    (clone / "app/cli/Cargo.toml").write_text('[package]\nname = "probe"\nedition = "2024"\n')
    (clone / "app/cli/src/main.rs").write_text('fn main() { println!(env!("RECORDED_COMMIT")) }')
    git(clone, "init")
    git(clone, "add", ".")
    first = commit(clone)
    git(clone, "worktree", "add", worktree)
    equal(build(clone, "dev"), ("", True))

    for checkout in worktree, clone:
        git(checkout, "pack-refs", "--all")
        equal(build(checkout), (first, True))
        equal(build(checkout), (first, False))
        for _ in "packed ref", "loose ref":
            head = commit(checkout)
            equal(build(checkout), (head, True))
    equal(build(clone, "dev"), ("", False))

    # Inside a repository that is at another commit.
    git(clone, "archive", "--prefix", "archive/", "-o", "archive.tar", first)
    run("tar", "-xf", "archive.tar", cwd=clone)
    equal(build(clone / "archive"), (first, True))
    run("cp", clone / "app/cli/archive-commit", clone / "archive/app/cli")
    equal(build(clone / "archive"), ("", True))
    equal(build(clone / "archive", variable=head), (head, True))
