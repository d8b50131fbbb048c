"""Draws the SVG charts. They have an opaque background, so they read the same on light and dark pages."""

import html
import math
import statistics

import fleet_goals
import goals
from table import advantage, both, comparison, number, runs_of, values

WIDTH = 860
TEXT, FAINT, GRID = "#1f2328", "#59636e", "#d8dee4"
BLUE, ORANGE = "#1f6fc5", "#d9730d"
# The ends of the ratio axis, as powers of two; longer bars are clipped.
WORST, BEST = -3, 4
LINE_HEIGHT = 16


def text(x, y, content, anchor="start", color=TEXT, more=""):
    return f'<text x="{x:.1f}" y="{y:.1f}" text-anchor="{anchor}" fill="{color}" {more}>{html.escape(content)}</text>'


def stroke(points, color, width=1):
    pairs = " ".join(f"{x:.1f},{y:.1f}" for x, y in points)
    return f'<polyline points="{pairs}" fill="none" stroke="{color}" stroke-width="{width}"/>'


def document(title, height, elements):
    return "\n".join([
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}" '
        'font-family="Helvetica, Arial, DejaVu Sans, sans-serif" font-size="11.5" role="img">',
        f"<title>{title}</title>", f'<rect width="{WIDTH}" height="{height}" rx="6" fill="#ffffff"/>',
        *elements, "</svg>", ""])


def ratio_x(times):
    """Returns the position for a line in which Highwater is `times` better."""
    return 410 + (min(max(math.log2(times), WORST), BEST) - WORST) * 50


def ratio_bar(line, ours, theirs, y):
    middle, end, label = ratio_x(1), ratio_x(advantage(line, ours, theirs)), comparison(line, ours, theirs)
    color = {"better": BLUE, "worse": ORANGE, "equal": FAINT}[label.split()[-1]]
    medians = " vs ".join(number(statistics.median(found)) for found in (ours, theirs))
    return [
        text(28, y + 4, line.description),
        text(ratio_x(2**WORST) - 8, y + 4, f"{medians} {line.unit}", "end", FAINT, 'font-size="10.5"'),
        f'<rect x="{min(end, middle):.1f}" y="{y - 5}" width="{abs(end - middle):.1f}" height="10" fill="{color}"/>',
        text(WIDTH - 16, y + 4, label, "end", color),
    ]


def captioned(result, rows, title, height, elements, peer="kafka"):
    """Returns the document with a line for each run that measured `rows`."""
    for name in runs_of(result, rows):
        facts = result["runs"][name]
        caption = f"Run {name}: commit {facts['commit']} against {facts[peer]}, {facts['cores']} cores, {facts['date'][:10]}"
        elements = [*elements, text(16, height + 6, caption, color=FAINT, more='font-size="10.5"')]
        height += LINE_HEIGHT
    return document(title, height, elements)


def ratios(result, sections, title):
    """One bar per line of `sections`, on a logarithmic axis."""
    bars, y = [], 44
    for heading, lines in sections.items():
        if measured := [line for line in lines if advantage(line, *both(result, line))]:
            y += LINE_HEIGHT + 4
            bars.append(text(16, y + 4, heading, more='font-weight="bold"'))
        for line in measured:
            y += LINE_HEIGHT
            bars += ratio_bar(line, *both(result, line), y)
    axis = [text(ratio_x(1) - 8, 22, "Kafka is better", "end", ORANGE, 'font-weight="bold"'),
            text(ratio_x(1) + 8, 22, "Highwater is better", "start", BLUE, 'font-weight="bold"'),
            text(16, 22, title, more='font-weight="bold" font-size="13"'),
            text(ratio_x(2**WORST) - 24, 44, "Highwater vs Kafka", "end", FAINT, 'font-size="10.5"')]
    for power in range(WORST, BEST + 1):
        x, label = ratio_x(2**power), f"{'≥' if power in (WORST, BEST) else ''}{2**abs(power)}x"
        axis += [stroke([(x, 50), (x, y + 10)], GRID if power else FAINT),
                 text(x, 44, label, "middle", FAINT), text(x, y + 24, label, "middle", FAINT)]
    rows = {line.row for lines in sections.values() for line in lines}
    return captioned(result, rows, "Highwater relative to Apache Kafka", y + 36, axis + bars)


def panel(result, plot, left, width=215, peer="kafka"):
    """Median and range of both brokers' cost; both axes are logarithmic."""
    title, x_label, figure, points = plot
    right, top, bottom = left + width, 62, 240
    series = {color: [(x, found) for x, _, row in points if (found := [v for v in values(result, row, side, figure) if v])]
              for side, color in (("highwater", BLUE), (peer, ORANGE))}
    every = [value for line in series.values() for _, found in line for value in found] or [1]
    low, high = min(every) / 1.6, max(every) * 1.6

    def at(x, value):
        across = math.log(x / points[0][0], points[-1][0] / points[0][0])
        return left + 14 + across * (right - left - 28), bottom - math.log(value / low, high / low) * (bottom - top)

    elements = [text((left + right) / 2, top - 12, title, "middle", more='font-weight="bold"'),
                text((left + right) / 2, bottom + 34, x_label, "middle"), stroke([(left, bottom), (right, bottom)], FAINT)]
    for tick in (digit * 10.0**power for power in range(-2, 5) for digit in (1, 2, 5)):
        if low <= tick <= high:
            y = at(1, tick)[1]
            elements += [stroke([(left, y), (right, y)], GRID), text(left - 5, y + 4, f"{tick:g}", "end", FAINT)]
    elements += [text(at(x, 1)[0], bottom + 16, label, "middle", FAINT, 'font-size="10.5"') for x, label, _ in points]
    for color, line in series.items():
        elements.append(stroke([at(x, statistics.median(found)) for x, found in line], color, 2))
        for x, found in line:
            middle, lowest, highest = at(x, statistics.median(found)), at(x, min(found)), at(x, max(found))
            label_y = lowest[1] + 16 if color == BLUE else highest[1] - 8
            elements += [stroke([lowest, highest], color),
                         f'<circle cx="{middle[0]:.1f}" cy="{middle[1]:.1f}" r="3" fill="{color}"/>',
                         text(middle[0], label_y, number(statistics.median(found)), "middle", color, 'font-size="10"')]
    return elements


def costs(result):
    """The broker's CPU cost against partitions, connections and record size."""
    elements = [text(16, 22, "Highwater", color=BLUE, more='font-weight="bold"'),
                text(100, 22, "Apache Kafka", color=ORANGE, more='font-weight="bold"'),
                text(WIDTH - 16, 22, "lower is better; median and range; logarithmic axes", "end", FAINT)]
    for place, plot in enumerate(goals.PLOTS):
        elements += panel(result, plot, 52 + place * 284)
    rows = {row for *_, points in goals.PLOTS for *_, row in points}
    return captioned(result, rows, "Broker CPU against partitions, connections and record size", 288, elements)


def returning_device(result):
    """The broker's CPU cost for a returning device against the length of the log."""
    elements = [text(16, 22, "Highwater", color=BLUE, more='font-weight="bold"'),
                text(100, 22, "mosquitto", color=ORANGE, more='font-weight="bold"'),
                text(WIDTH - 16, 22, "lower is better; logarithmic axes", "end", FAINT),
                *panel(result, fleet_goals.PLOT, 52, WIDTH - 92, "mosquitto")]
    title, *_, points = fleet_goals.PLOT
    return captioned(result, {row for *_, row in points}, title, 288, elements, "mosquitto")
