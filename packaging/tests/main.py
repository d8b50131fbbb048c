"""Runs the packaging tests concurrently. `packaging/test` starts it, in namespaces of its own.

    main.py BASE WORK [OPTION]    the root of the fresh system, the directory with the archives, the option of packaging/test
"""

import sys
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import commit
import containers
import debian
import helm
import kafka_images
import mosquitto
import secured_cluster
from machine import IS_EMULATED

CASES = [
    commit.the_build_records_the_commit_of_a_clone_a_worktree_and_an_archive,
    debian.the_package_installs_serves_and_purges,
    debian.the_package_upgrades_and_rolls_back_under_a_running_service,
    debian.lintian_reports_no_errors,
    debian.systemd_accepts_the_unit_and_rates_it_as_safe,
    debian.the_tarball_installs_as_documented,
    mosquitto.the_service_starts_from_the_import_of_the_guide,
    containers.the_image_serves_as_an_ordinary_user_and_keeps_its_volume,
    containers.the_compose_file_forms_a_cluster_for_the_host_and_for_containers,
    kafka_images.services_for_kafkas_images_keep_their_data_on_their_volume,
    kafka_images.sentrys_settings_serve_three_listeners_and_messages_of_50_mb,
    kafka_images.kafkas_data_is_untouched_and_the_suggested_import_works,
    kafka_images.kraft_nodes_need_a_secret_only_with_security_settings,
]
# Each of these needs the network to itself.
GUIDES = {
    "--helm": [helm.the_chart_installs_restarts_and_scales_a_cluster],
    "--secured-cluster": [secured_cluster.the_guide_sets_up_grows_and_rotates_a_secured_cluster],
}


def passes(case):
    began, failure = time.monotonic(), ""
    try:
        case(*map(Path, sys.argv[1:3]))
    except Exception:
        failure = "\n" + traceback.format_exc()
    verdict = "FAILED" if failure else "ok"
    print(f"{verdict:6} {case.__name__} ({time.monotonic() - began:.0f} s){failure}", flush=True)
    return not failure


if __name__ == "__main__":
    cases = GUIDES.get(sys.argv[-1], CASES)
    with ThreadPoolExecutor(1 if IS_EMULATED else len(cases)) as pool:
        results = list(pool.map(passes, cases))
    print(f"packaging: {sum(results)} of {len(cases)} passed")
    sys.exit(0 if all(results) else 1)
