"""Tests the page and the image of `highwater-sim timeline` in headless Chromium."""

import json
import re
import subprocess
from pathlib import Path
from urllib.parse import parse_qsl

import pytest

from harness.browser import SHIFT, Browser

SCENARIO = Path(__file__).resolve().parents[2] / "scenarios/replication/split-brain.toml"
DATA = re.compile(r'(?<=<script id="data" type="application/json">).*?(?=</script>)', re.S)
ATTACK = "x</script></title></text><script>window.attacked=1</script><img src=x onerror=window.attacked=1><!--{{data}}"


class Pages:
    """Draws the files that the tests open."""

    def __init__(self, simulator, directory):
        self.simulator, self.directory = simulator, directory
        self.healed = self.draw("healed.html", SCENARIO)
        self.violated = self.draw("violated.html", SCENARIO, "--mutant", "leader-commits-alone")

    def draw(self, name, scenario, *flags):
        path = self.directory / name
        command = [self.simulator, "timeline", scenario, "--schedule", "1", "-o", path, *flags]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
        return path

    def edited(self, name, change):
        """A copy of the page of the violation, with `change` applied to its data."""
        run = data(self.violated)
        change(run)
        text = json.dumps(run).replace("<", "\\u003c")
        path = self.directory / name
        path.write_text(DATA.sub(lambda _: text, self.violated.read_text()))
        return path


@pytest.fixture(scope="module")
def pages(pytestconfig, tmp_path_factory):
    return Pages(pytestconfig.option.simulator, tmp_path_factory.mktemp("pages"))


@pytest.fixture(scope="module")
def browser(tmp_path_factory):
    with Browser(tmp_path_factory.mktemp("profile")) as tab:
        yield tab


@pytest.fixture
def tab(request, browser):
    browser.problems.clear()
    yield browser
    if screenshots := request.config.option.screenshots:
        screenshots.mkdir(parents=True, exist_ok=True)
        (screenshots / f"{request.node.name}.png").write_bytes(browser.screenshot())
    assert not browser.problems


def data(page):
    return json.loads(DATA.search(page.read_text())[0])


def table(tab):
    """The cells of the state table, by broker."""
    rows = tab.evaluate("[...replicas.rows].map(row => [...row.cells].map(cell => cell.textContent))")
    names = ["role", "start", "stable", "watermark", "synced", "end", "epochs", "faults"]
    return {int(row[0]): dict(zip(names, row[1:])) for row in rows}


def view(tab, action):
    """The interval in view after `action`, in seconds, as the page saves it in its address."""
    tab.evaluate("(history.replaceState(null, '', '#'), 0)")
    action()
    saved = "new Promise(function poll(done) { location.hash ? done(location.hash) : setTimeout(poll, 20, done) })"
    fields = dict(parse_qsl(tab.evaluate(saved)[1:]))
    return float(fields["from"]), float(fields["until"])


def pixels(tab, variable):
    """The number of the chart's pixels that have the colour `variable` of the palette."""
    return tab.evaluate(f"""(() => {{
        const colour = parseInt(getComputedStyle(chart).getPropertyValue("{variable}").slice(1), 16);
        const {{ data }} = chart.getContext("2d").getImageData(0, 0, chart.width, chart.height);
        let count = 0;
        for (let at = 0; at < data.length; at += 4) count += (data[at] << 16 | data[at + 1] << 8 | data[at + 2]) === colour;
        return count;
    }})()""")


def test_the_page_draws_both_epochs_in_both_themes_without_a_request(tab, pages):
    tab.requests.clear()
    tab.open(pages.healed.as_uri())
    assert tab.text("#verdict") == "All properties held"
    for theme, text in [("dark", "rgb(230, 237, 243)"), ("light", "rgb(31, 35, 40)")]:
        tab.theme(theme)
        assert tab.evaluate("getComputedStyle(document.body).color") == text
        for variable, least in [("--epoch0", 3000), ("--epoch1", 3000), ("--critical", 50), ("--text", 50)]:
            assert pixels(tab, variable) > least, (theme, variable)
    assert tab.requests == [pages.healed.as_uri()], tab.requests


def test_keys_and_buttons_step_through_a_split_brain(tab, pages):
    tab.open(pages.healed.as_uri())
    old = int(re.match(r"Broker (\d): partitioned from brokers", tab.text("#current"))[1])
    tab.click("#next-election")
    assert "is elected leader in epoch 1" in tab.text("#current")
    assert table(tab)[old]["role"] == "stale leader, epoch 0"
    assert "partitioned" in table(tab)[old]["faults"]
    tab.press("t")
    truncation = tab.text("#current")
    before, after = re.search(r"from offset (\d+) to (\d+)", truncation).groups()
    assert table(tab)[old]["end"] == after
    tab.press("ArrowLeft")
    assert table(tab)[old]["end"] == before
    tab.press("ArrowRight")
    assert tab.text("#current") == tab.text(".row.selected span") == truncation
    assert tab.evaluate("document.getElementById('next-truncation').disabled")
    tab.press("F", SHIFT)
    assert "partitioned" in tab.text("#current")


def test_the_table_follows_the_pointer(tab, pages):
    tab.open(pages.healed.as_uri())
    tab.mouse("Moved", *tab.centre_of("#chart"))
    at = round(float(tab.text("#time").removesuffix(" s")) * 1e6)
    run, shown = data(pages.healed), table(tab)
    assert run["start"] < at < run["end"]
    for replica in run["partitions"][run["selected"]]["replicas"]:
        expected = [offsets for time, offsets in replica["offsets"] if time <= at][-1]
        row = shown[replica["broker"]]
        assert [int(row[name]) for name in ("start", "stable", "watermark", "synced", "end")] == expected


def test_the_chart_zooms_and_pans(tab, pages):
    tab.open(pages.healed.as_uri())
    x, y = tab.centre_of("#chart")
    whole = view(tab, lambda: tab.press("0"))
    zoomed = view(tab, lambda: tab.mouse("Wheel", x, y, deltaX=0, deltaY=-600))
    assert whole[0] < zoomed[0] < zoomed[1] < whole[1], (whole, zoomed)
    panned = view(tab, lambda: tab.drag(x, y, x - 200))
    assert panned[0] > zoomed[0] and abs(panned[1] - panned[0] - zoomed[1] + zoomed[0]) < 1e-5, (zoomed, panned)
    assert view(tab, lambda: tab.click("#fit")) == whole


def test_a_failed_run_shows_its_violation(tab, pages):
    violation = data(pages.violated)["violation"]
    tab.open(pages.violated.as_uri())
    assert violation["property"] in tab.text("#property") and tab.text("#detail") == violation["detail"]
    tab.click("#to-violation")
    assert violation["property"] in tab.text(".row.selected")
    tab.press("ArrowLeft")
    assert violation["property"] not in tab.text("#current")
    tab.press("v")
    assert violation["property"] in tab.text("#current")


@pytest.mark.parametrize(("scenario", "bug", "steps"), [
    ("mqtt/sessions-move-between-brokers", "share-drops-unacknowledged",
     r"appends offset .* gives offset .* sends offset .* has not acknowledged.* completes assignment"),
    ("transactions/late-markers", "late-marker-accepted",
     r"while transaction #(\d+) of \w+ is Ongoing.* appends the \w+ marker of transaction #(?!\1 )"),
    ("replication/alter-isr-with-stale-incarnation", "incarnation-read-late",
     r"incarnation 2 catch up.* registers its incarnation ([3-9]).* retries AlterIsr [^(]* in incarnation \1.* accepts.* The ISR changes"),
])
def test_the_page_opens_on_the_steps_that_explain_a_planted_bug(tab, pages, scenario, bug, steps):
    page = pages.directory / f"{bug}.html"
    subprocess.run([pages.simulator, "timeline", SCENARIO.parents[1] / f"{scenario}.toml", "--mutant", bug, "-o", page], check=True)
    tab.open(page.as_uri())
    assert re.search(steps, tab.evaluate("[...document.querySelectorAll('.row span')].map(row => row.textContent).join(' ')"))
    run = data(page)
    first, last = run["view"]
    times = [event["at"] for event in run["events"] if "step" in event]
    shown = [at for at in times if first <= at <= last]
    assert len(shown) >= 0.7 * len(times) and shown[-1] - shown[0] > 0.3 * (last - first)
    assert (pixels(tab, "--record") > 1000) == bool(run["violation"]["records"])
    tab.click("#show-events")
    assert not tab.evaluate("filters.hidden")


def test_another_partition_can_be_selected(tab, pages):
    def add(run):
        run["partitions"].append({"name": "t9-0", "leader": [], "isr": [], "alter_isr": [], "split_brain": [], "replicas": []})

    tab.open(pages.edited("two.html", add).as_uri())
    tab.evaluate("(partition.value = 't9-0', partition.dispatchEvent(new Event('change')))")
    assert {row["role"] for row in table(tab).values()} == {"no replica"}


def test_text_from_the_run_is_never_markup(tab, pages):
    scenario = pages.directory / "attack.toml"
    scenario.write_text(f"title = '{ATTACK}'\nsafety = '100ms'\n")
    for name, selector in [("attack.html", "#title"), ("attack.svg", "title")]:
        tab.open(pages.draw(name, scenario).as_uri())
        assert tab.text(selector) == "X" + ATTACK[1:]
        assert tab.evaluate("!window.attacked && !document.querySelector('img, parsererror')")

    def poison(run):
        run["command"] = run["violation"]["property"] = run["violation"]["detail"] = ATTACK
        run["partitions"][run["selected"]]["name"] = ATTACK
        for event in run["events"]:
            event["text"] = ATTACK

    tab.open(pages.edited("poisoned.html", poison).as_uri())
    assert tab.text("#detail") == ATTACK and ATTACK in tab.text(".row span")
    assert tab.evaluate("!window.attacked && !document.querySelector('img')")


def test_a_long_run_has_no_more_elements_than_a_short_one(tab, pages):
    def lengthen(run):
        step = (run["end"] - run["start"]) / 10_000
        times = [run["start"] + int(nth * step) for nth in range(10_000)]
        run["events"] = [{"at": at, "kind": "log", "text": f"line {nth} " * 9} for nth, at in enumerate(times)]
        for replica in run["partitions"][run["selected"]]["replicas"]:
            replica["offsets"] = [[at, [0, nth, nth, nth, nth + 9]] for nth, at in enumerate(times)]
            replica["epochs"] = [[times[0], [[0, 0]]]]

    page = pages.edited("long.html", lengthen)
    tab.call("Performance.enable", timeDomain="threadTicks")
    tab.open(page.as_uri())
    assert tab.evaluate("document.querySelectorAll('*').length") < 400
    metrics = {one["name"]: one["value"] for one in tab.call("Performance.getMetrics")["metrics"]}
    print(f"      10,000 events opened in {metrics['TaskDuration']:.2f} s of the main thread's CPU time")
    tab.evaluate("events.scrollTop = 0")
    assert "line 0 " in tab.text(".row")
