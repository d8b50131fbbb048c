"""The list of messages shows what its controls say, and pages in both directions without end."""

from .console import element
from .test_messages import BASE_MS

COUNT = 2600


def prepare(brokers):
    brokers.run("topic", "create", "endless", "-p", 2)
    for partition in (0, 1):
        brokers.produce("endless", [{"value": f"n{n}.", "timestamp": BASE_MS + n} for n in range(partition, COUNT, 2)], partition)


def shows(tab, numbers):
    expected = [f"n{n}." for n in numbers]
    tab.until("[...document.querySelectorAll('.records td.wide')].map(cell => cell.textContent)", lambda values: values == expected)


def load(tab, button):
    tab.until(f"{element(button)}?.textContent ?? ''", lambda text: text.startswith("Load"))
    tab.activate(button)


def test_the_list_returns_to_the_rows_that_it_has_dropped(tab, brokers):
    tab.go("/topic", name="endless", tab="messages", limit=500, **{"from": "start"})
    shows(tab, range(500))
    for button, first in [("#more", 0), ("#more", 500), ("#more", 1000), ("#older", 500), ("#older", 0), ("#more", 500)]:
        load(tab, button)
        shows(tab, range(first, first + 1000))
    tab.choose("position", "latest")
    shows(tab, range(COUNT - 1, COUNT - 501, -1))
    for button, last in [("#older", COUNT), ("#older", COUNT - 500), ("#older", COUNT - 1000), ("#more", COUNT - 500), ("#more", COUNT)]:
        load(tab, button)
        shows(tab, range(last - 1, last - 1001, -1))


def test_a_tail_holds_still_under_the_pointer_and_leads_back_to_older_records(tab, brokers):
    def write(numbers):
        brokers.produce("live", [{"value": f"n{n}."} for n in numbers])

    write([0])
    tab.go("/topic", name="live", tab="messages", tail=1)
    for start in range(1, 251, 50):
        tab.sees(f"n{start - 1}.")
        write(range(start, start + 50))
    shows(tab, range(250, 50, -1))
    tab.mouse("Moved", *tab.centre_of("[data-record]"))
    tab.sees("held while the pointer")
    # The request after the one that returns the record shows that the page has it.
    tab.evaluate("""(original => fetch = async (...all) => {
        window.hasRecord = window.isReceived;
        const response = await original(...all);
        window.isReceived ||= (await response.clone().text()).includes('n251.');
        return response;
    })(fetch.bind(window)), 0""")
    tab.until("window.hasRecord ?? false", lambda has: has or write([251]))
    shows(tab, range(250, 50, -1))
    tab.mouse("Moved", 0, 0)
    tab.sees("n251.")
    tab.activate("#tail")
    while "Load older" in tab.until("document.querySelector('.pager')?.textContent ?? ''", lambda text: "Stop" not in text):
        tab.activate("#older")
    values = [row[5] for row in tab.rows(bool)]
    assert values[-251:] == [f"n{n}." for n in range(250, -1, -1)]


def test_what_is_typed_applies_with_any_other_control(tab, brokers):
    tab.go("/topic", name="endless", tab="messages")
    tab.fill("filter", "n259")
    tab.choose("position", "offset")
    shows(tab, [259, *range(2590, 2600)])
    tab.fill("offset", "1,298")
    tab.choose("partition", "1")
    shows(tab, [2597, 2599])
    tab.fill("offset", "no number")
    tab.choose("partition", "0")
    shows(tab, [2596, 2598])
    assert tab.evaluate(f"{element('[name=offset]')}.value") == "1298"


def test_a_search_that_has_not_ended_does_not_deny_a_match(tab, brokers):
    brokers.run("topic", "create", "haystack", "-p", 1)
    brokers.run("produce", "haystack", text="needle\n" + ("hay " * 25 + "\n") * 700_000)
    tab.load("#/missing")
    # The first request for older records fails, which ends the search early.
    tab.evaluate("""(original => fetch = (url, options) => url.includes('before=')
        ? (fetch = original, Promise.reject()) : original(url, options))(fetch.bind(window)), 0""")
    tab.evaluate("location.hash = '/topic?name=haystack&tab=messages&filter=needle'")
    tab.wait(r"/No match so far.*Not searched yet: [\d,]+ older offsets/.test(document.body.textContent)")
    tab.evaluate(f"{element('#older')}.click()")
    tab.wait("document.querySelector('.records td.wide')?.textContent === 'needle'")
    assert "Not searched" not in tab.text("main")


def test_a_topic_that_is_created_again_shows_its_own_records(tab, brokers):
    brokers.produce("reborn", [{"value": "first life"}])
    tab.go("/topic", name="reborn", tab="messages", record="0:0")
    tab.sees("first life", within=".payload")
    brokers.run("topic", "delete", "reborn", "--yes")
    brokers.produce("reborn", [{"value": "second life"}])
    tab.activate("#reload")
    tab.sees("second life", within=".payload")
    assert "first life" not in tab.text("main")
