"""The console's functions that need no page, called with chosen inputs."""

import json


def call(tab, module, function, *arguments):
    """The result of `function`, given as source text, for a module and `arguments`."""
    return tab.evaluate(f"import('./js/{module}.js').then(module => ({function})(module, ...{json.dumps(arguments)}))")


def cluster(seconds, *brokers):
    """A response of /api/cluster. A broker is `(start in seconds, value of all counters)` or None."""

    def status(started, value):
        traffic = {"records_in": value, "bytes_in": value, "bytes_out": value}
        return {"started_ms": 1000 * started, "time_ms": 1000 * seconds, "kafka": traffic, "mqtt": traffic}

    return {
        "time_ms": 1000 * seconds,
        "brokers": [{"id": id, "status": one and status(*one)} for id, one in enumerate(brokers)],
    }


def test_throughput_has_no_spike_when_a_broker_stops_resumes_or_restarts(tab, brokers):
    steps = [
        (cluster(102, (0, 1020), (0, 9200)), [110, False]),
        # The second broker does not respond, and then continues with its counters.
        (cluster(104, (0, 1040), None), [10, True]),
        (cluster(106, (0, 1060), (0, 9600)), [10, True]),
        (cluster(108, (0, 1080), (0, 9800)), [110, False]),
        # It restarts between two responses.
        (cluster(110, (0, 1100), (109, 60)), [40, False]),
        # The tab was hidden.
        (cluster(500, (0, 5000), (109, 70000)), [None, True]),
        (cluster(502, (0, 5000), (109, 70000)), [0, False]),
        (cluster(504, None, None), [None, True]),
    ]
    samples = call(
        tab,
        "rates",
        """({ Throughput }, responses) => {
        const throughput = new Throughput();
        responses.forEach(response => throughput.add(response));
        return throughput.samples.map(sample => [sample.kafka?.records_in ?? null, sample.isPartial]);
    }""",
        [cluster(100, (0, 1000), (0, 9000)), *(response for response, _ in steps)],
    )
    assert samples == [expected for _, expected in steps], samples


def test_indenting_json_changes_only_white_space(tab, brokers):
    text = r'{"2":12345678901234567890,"1":[1.10,1e400,{ }],"1":"a\\\": {,"}'
    indented = call(tab, "bytes", "({ indentJson }, text) => indentJson(text).map(part => part[1]).join('')", text)
    assert indented.split("\n") == [
        "{",
        '  "2": 12345678901234567890,',
        '  "1": [',
        "    1.10,",
        "    1e400,",
        "    {}",
        "  ],",
        r'  "1": "a\\\": {,"',
        "}",
    ], indented


def test_json_is_not_indented_if_that_would_multiply_its_size(tab, brokers):
    deep, wide = "[" * 8000 + "]" * 8000, "[" * 24 + "0," * 8000 + "0" + "]" * 24
    ordinary = json.dumps({"a": {"b": [[1, 2]] * 2000}}, separators=(",", ":"))
    function = "({ indentJson }, texts) => texts.map(text => indentJson(text) !== null)"
    assert call(tab, "bytes", function, [deep, wide, "[" * 50 + "]" * 50, ordinary]) == [False, False, True, True]


def test_a_broker_that_is_starting_is_shown_as_unavailable_with_its_reason(tab, brokers):
    error = {"status": 503, "message": "This broker is waiting for the other nodes."}
    shown = call(tab, "ui/widgets", "({ failure }, error) => JSON.stringify(failure(error))", error)
    assert "Temporarily unavailable" in shown and error["message"] in shown, shown


def test_the_quoted_names_of_an_error_are_shown_as_code(tab, brokers):
    tab.go("/topic", name="missing")
    assert "`" not in tab.sees("The topic missing does not exist.")
    tab.sees("missing", within=".empty code")


def test_an_unknown_number_is_not_formatted_as_zero(tab, brokers):
    cases = [
        ("count", None, "–"),
        ("count", 0, "0"),
        ("bytes", None, "–"),
        ("bytes", 1536, "1.5 KiB"),
        ("rate", None, "–"),
        ("duration", None, "–"),
        ("duration", 0, "0 s"),
        ("duration", 200, "3 min 20 s"),
        ("duration", 604800, "7 d"),
        ("timestamp", 2**62, "4611686018427388000"),
    ]
    results = call(tab, "format", "(format, cases) => cases.map(([name, value]) => format[name](value))", cases)
    assert results == [expected for _, _, expected in cases], results
    assert call(tab, "format", "({ sum }) => sum([1, null], value => value)") is None


def test_integers_above_2_to_the_53_are_not_rounded(tab, brokers):
    big = 2**63 - 1
    values = [big, -big, 2**53 + 1, 2**53 - 1, 0.12345678901234568, f'"[{big}]\\', {"id": big}]
    parsed = call(tab, "api", "(it, text) => it.parseJson(text)", json.dumps(values, separators=(",", ":")))
    assert parsed == [str(big), str(-big), str(2**53 + 1), *values[3:6], {"id": str(big)}]
    assert call(tab, "api", "(it, n) => it.toJson({ 0: BigInt(n) })", str(big)) == f'{{"0":{big}}}'
    results = "(it, a, b) => [it.count(a), it.difference(a, b), it.difference(a, 1), it.sum([b, 2], n => n)]"
    assert call(tab, "format", results, str(big), str(big - 2)) == [f"{big:,}", 2, str(big - 1), str(big)]
