"""Tests the links of the site that `ci/site` builds, and its search and layout in headless Chromium."""

import re
import subprocess
from pathlib import Path
from urllib.parse import quote, unquote

import pytest

from harness.browser import Browser


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    directory = tmp_path_factory.mktemp("docs")
    subprocess.run([Path(__file__).resolve().parents[2] / "ci/site", directory], check=True)
    return directory / "site"


@pytest.fixture(scope="module")
def browser(tmp_path_factory):
    with Browser(tmp_path_factory.mktemp("profile")) as browser:
        yield browser


def test_every_link_and_image_has_its_target_in_the_site(site):
    pages = {page: page.read_text() for page in site.rglob("*.html")}
    links = [(page, link) for page in pages for link in re.findall(r'<(?:a|img)\b[^>]* (?:href|src)="(?![a-z]+:)([^"]*)', pages[page])]
    assert (site / "index.html", "images/console.png") in links
    broken = []
    for page, link in links:
        path, _, fragment = unquote(link).partition("#")
        target = (page.parent / path).resolve() if path else page
        if not target.is_file() or not target.is_relative_to(site) or fragment and f'id="{fragment}"' not in pages[target]:
            broken.append(f"{page.relative_to(site)}: {link}")
    assert not broken, "\n".join(broken)


@pytest.mark.parametrize("words, guide", [("add a user", "security"), ("back up", "backup"), ("backup", "backup"), ("upgrade", "upgrades")])
def test_a_search_for_a_task_puts_its_guide_first_or_second(site, browser, words, guide):
    browser.open(f"{site.as_uri()}/index.html?search={quote(words)}")
    browser.wait("document.querySelector('#mdbook-searchresults-header').textContent")
    results = browser.evaluate("[...document.querySelectorAll('#mdbook-searchresults a')].map(a => a.getAttribute('href'))")
    assert any(result.startswith(f"operators/{guide}.html") for result in results[:2]), results[:5]


@pytest.mark.parametrize("page", ["index", "operators/configuration", "operators/monitoring", "users/benchmarks"])
def test_tables_fit_a_laptop_and_do_not_widen_the_page_on_a_phone(site, browser, page):
    for width, selector in [(1280, ".table-wrapper"), (375, "main")]:
        browser.resize(width, 800)
        browser.open(f"{site.as_uri()}/{page}.html")
        overflows = browser.evaluate(f"[...document.querySelectorAll('{selector}')].map(it => it.scrollWidth - it.clientWidth)")
        assert max(overflows) == 0, f"at {width} px"
        assert width < 1280 or not browser.evaluate("document.querySelectorAll('.stacked').length"), "a table lost its columns"
    assert not browser.problems


@pytest.mark.parametrize("width", [1280, 390])
def test_no_name_of_a_setting_breaks_across_lines(site, browser, width):
    browser.resize(width, 800)
    browser.open(f"{site.as_uri()}/operators/configuration.html")
    browser.evaluate("document.fonts.ready.then(() => 0)")
    lines = dict(browser.evaluate("[...document.querySelectorAll('main :is(h3, td) code')].map(code => [code.textContent, code.getClientRects().length])"))
    assert "retention.ms" in lines
    assert not [name for name, count in lines.items() if count > 1 and re.fullmatch(r"[a-z0-9_.]+", name)]


def test_the_site_has_the_colours_of_the_console(site, browser):
    for theme, surface in [("dark", "rgb(20, 28, 44)"), ("light", "rgb(255, 255, 255)")]:
        browser.theme(theme)
        browser.open(f"{site.as_uri()}/index.html")
        assert browser.evaluate("getComputedStyle(document.documentElement).backgroundColor") == surface
