"""Draws the SVG charts. They have an opaque background, so they read the same on light and dark pages."""

import html
import math
import statistics

import goals
from table import is_met, number, quotient, values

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


def ratio_x(advantage):
    """Returns the position of `advantage`: how many times better Highwater is."""
    return 370 + (min(max(math.log2(advantage), WORST), BEST) - WORST) * 50


def goal_mark(x, y):
    return f'<path d="M{x:.1f} {y - 5.5}l4 5.5l-4 5.5l-4 -5.5z" fill="{TEXT}" stroke="#ffffff"/>'


def ratio_bar(line, ours, theirs, y):
    def advantage(ratio):
        return ratio if line.higher_is_better else 1 / ratio

    ratio = quotient(ours, theirs)
    times, middle = advantage(ratio), ratio_x(1)
    end, factor = ratio_x(times), max(times, 1 / times)
    label = f"{factor:.{2 if factor < 10 else 0}f}x {'better' if times >= 1 else 'worse'}"
    label = "equal" if label.startswith("1.00x") else label
    elements = [
        text(28, y + 4, line.description),
        f'<rect x="{min(end, middle):.1f}" y="{y - 5}" width="{abs(end - middle):.1f}" height="10" '
        f'fill="{BLUE if times >= 1 else ORANGE}"/>',
        text(ratio_x(2**BEST) + 84, y + 4, label, "end", BLUE if times >= 1 else ORANGE),
    ]
    if line.goal:
        subject, _, bound = line.goal
        elements.append(goal_mark(ratio_x(advantage(bound / (1 if subject == "ratio" else statistics.median(theirs)))), y))
        if not is_met(line.goal, ours, theirs):
            elements.append(text(WIDTH - 10, y + 4, "missed", "end", FAINT, 'font-size="10.5"'))
    return elements


def ratios(result):
    """One bar per line of the table, on a logarithmic axis."""
    bars, y = [], 44
    for heading, lines in goals.SECTIONS.items():
        y += LINE_HEIGHT + 4
        bars.append(text(16, y + 4, heading, more='font-weight="bold"'))
        for line in lines:
            ours, theirs = (values(result, line.row, side, line.figure) for side in ("highwater", "kafka"))
            if quotient(ours, theirs):
                y += LINE_HEIGHT
                bars += ratio_bar(line, ours, theirs, y)
    axis = [text(ratio_x(1) - 8, 22, "Kafka is better", "end", ORANGE, 'font-weight="bold"'),
            text(ratio_x(1) + 8, 22, "Highwater is better", "start", BLUE, 'font-weight="bold"'),
            goal_mark(22, 18), text(32, 22, "goal")]
    for power in range(WORST, BEST + 1):
        x, label = ratio_x(2**power), f"{'≥' if power in (WORST, BEST) else ''}{2**abs(power)}x"
        axis += [stroke([(x, 50), (x, y + 10)], GRID if power else FAINT),
                 text(x, 44, label, "middle", FAINT), text(x, y + 24, label, "middle", FAINT)]
    return document("Highwater relative to Apache Kafka", y + 36, axis + bars)


def panel(result, plot, left):
    """Median and range of both brokers' cost; both axes are logarithmic."""
    title, x_label, figure, points = plot
    right, top, bottom = left + 215, 62, 240
    series = {color: [(x, found) for x, _, row in points if (found := [v for v in values(result, row, side, figure) if v])]
              for side, color in (("highwater", BLUE), ("kafka", ORANGE))}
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
    return document("Broker CPU against partitions, connections and record size", 288, elements)
