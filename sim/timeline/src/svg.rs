//! Draws one partition of a timeline as a static SVG image. `page/chart.js` draws the same picture.
//!
//! The image has its own background, so it is readable whatever the theme of the page around it.

mod canvas;
mod steps;

use self::canvas::{Canvas, escaped, steps, tenths, text_width, wrapped};
use crate::event::EventKind;
use crate::model::{Machine, Offsets, Partition, Replica, Span, Style, Timeline};
use crate::series::{Micros, seconds};

const WIDTH: f64 = 900.0;
const MARGIN: f64 = 16.0;
/// The edges of the plots.
const LEFT: f64 = 128.0;
const RIGHT: f64 = WIDTH - 52.0;
const BAND_HEIGHT: f64 = 18.0;
const PLOT_HEIGHT: f64 = 84.0;
const NOTE_HEIGHT: f64 = 19.0;
/// The number of epoch colours in `page/palette.css`.
const EPOCH_COLOURS: u32 = 5;

/// An image that is drawn from top to bottom.
struct Image<'a> {
    timeline: &'a Timeline,
    partition: &'a Partition,
    canvas: Canvas,
    /// The top of the next row.
    y: f64,
}

impl Timeline {
    /// The static image of the selected partition in the interval `view`.
    pub fn to_svg(&self) -> String {
        let mut image = Image {
            timeline: self,
            partition: &self.partitions[self.selected],
            canvas: Canvas::default(),
            y: MARGIN,
        };
        image.heading();
        image.chart();
        image.legend();
        let (height, title, body) = (image.y, escaped(&self.title), image.canvas.0);
        let (palette, styles) = (
            include_str!("page/palette.css"),
            include_str!("page/image.css"),
        );
        let size = format!(r#"width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}""#);
        let frame = format!(r#"width="{}" height="{}""#, WIDTH - 1.0, height - 1.0);
        format!(
            r#"<svg xmlns="http://www.w3.org/2000/svg" {size} role="img">
<title>{title}</title>
<style>
{palette}{styles}</style>
<pattern id="hatch" width="6" height="6" patternUnits="userSpaceOnUse"
 patternTransform="rotate(45)">
<path class="line normal" d="M3 0v6" opacity=".5"/>
</pattern>
<rect class="frame" x=".5" y=".5" {frame} rx="8"/>
{body}</svg>
"#
        )
    }
}

impl Image<'_> {
    fn x(&self, at: Micros) -> f64 {
        let (from, until) = self.timeline.view;
        let share = (at.clamp(from, until) - from) as f64 / (until - from) as f64;
        LEFT + share * (RIGHT - LEFT)
    }

    fn is_visible(&self, from: Micros, to: Micros) -> bool {
        from <= self.timeline.view.1 && self.timeline.view.0 <= to
    }

    /// The left and right edge of `span`, if it is in view.
    fn edges(&self, span: &Span) -> Option<(f64, f64)> {
        let edges = (self.x(span.from), self.x(span.to));
        self.is_visible(span.from, span.to).then_some(edges)
    }

    fn heading(&mut self) {
        let width = WIDTH - 2.0 * MARGIN;
        let name = format!("partition {}", self.partition.name);
        self.canvas
            .text("muted right", WIDTH - MARGIN, self.y + 13.0, &name);
        for line in wrapped(&self.timeline.title, (width - text_width(&name)) * 0.7, 2) {
            self.canvas.text("title", MARGIN, self.y + 13.0, &line);
            self.y += 20.0;
        }
        if let Some(violation) = &self.timeline.violation {
            let sentence = format!(
                "Violated at {}: {}",
                seconds(violation.at),
                violation.property
            );
            let lines = [
                ("name solid critical", wrapped(&sentence, width * 0.85, 2)),
                ("muted", wrapped(&violation.detail, width, 3)),
            ];
            for (class, lines) in lines {
                for line in lines {
                    self.canvas.text(class, MARGIN, self.y + 14.0, &line);
                    self.y += 16.0;
                }
            }
        }
        self.y += 8.0;
    }

    fn chart(&mut self) {
        let (timeline, partition) = (self.timeline, self.partition);
        let (from, until) = timeline.view;
        let step = round_step((until - from) / 10);
        let ticks = (from.div_ceil(step)..=until / step).map(|nth| nth * step);
        let mut grid = Vec::new();
        for at in ticks {
            let (x, label) = (self.x(at), format!("{} s", at as f64 / 1e6));
            self.canvas.text("muted centre", x, self.y + 11.0, &label);
            grid.push(x);
        }
        self.y += 18.0;
        let top = self.y;
        let strips = [
            ("Controller", &timeline.controller),
            ("Leader", &partition.leader),
            ("Split brain", &partition.split_brain),
            ("ISR", &partition.isr),
            ("AlterIsr", &partition.alter_isr),
        ];
        for (name, spans) in strips.into_iter().filter(|(_, spans)| !spans.is_empty()) {
            self.canvas.text("name", MARGIN, self.y + 13.0, name);
            self.band(spans);
            self.y += BAND_HEIGHT;
            self.steps(name);
            self.y += 3.0;
        }
        self.produce_rows();
        self.actors();
        let range = self.offset_range();
        for machine in &timeline.machines {
            self.lane(machine, range, &grid);
        }
        let violation = timeline.violation.iter().map(|violation| violation.at);
        for at in violation.filter(|at| (from..=until).contains(at)) {
            let (x, height) = (self.x(at), self.y - top);
            self.canvas
                .verticals("line thick critical", [x].into_iter(), top, height);
            self.canvas.text(
                "name solid critical right",
                x + 20.0,
                self.y + 13.0,
                "violation",
            );
            self.y += 14.0;
        }
        self.y += 8.0;
    }

    /// Draws adjacent spans in one row, each with the longest label that fits.
    fn band(&mut self, spans: &[Span]) {
        for span in spans {
            let Some((left, right)) = self.edges(span) else {
                continue;
            };
            let (fill, text) = match span.style {
                Style::Leader => ("solid", "inverse"),
                _ => ("pale", ""),
            };
            let class = format!("{fill} {}", colour(span));
            self.canvas
                .rect(&class, (left, right - 1.0), self.y, BAND_HEIGHT);
            let fits = |label: &&String| text_width(label) + 8.0 < right - left;
            if let Some(label) = span.labels.iter().find(fits) {
                self.canvas.text(text, left + 5.0, self.y + 13.0, label);
            }
        }
    }

    fn produce_rows(&mut self) {
        let rows = [
            ("acks=all", EventKind::AckAll, "line ok"),
            ("acks=1", EventKind::AckLeader, "line ok"),
            ("errors", EventKind::ProduceError, "line degraded"),
        ];
        self.y += 3.0;
        for (name, kind, class) in rows {
            let events = self.timeline.events.iter().filter(|event| {
                let is_own = event.partition.as_ref() == Some(&self.partition.name);
                is_own && event.kind == kind && self.is_visible(event.at, event.at)
            });
            let ticks: Vec<_> = events
                .map(|event| (self.x(event.at), event.is_lost))
                .collect();
            if ticks.is_empty() {
                continue;
            }
            let xs = |lost| {
                ticks
                    .iter()
                    .filter(move |tick| tick.1 == lost)
                    .map(|tick| tick.0)
            };
            self.canvas.text("muted", MARGIN, self.y + 11.0, name);
            self.canvas.verticals(class, xs(false), self.y + 3.0, 8.0);
            self.canvas
                .verticals("line thick critical", xs(true), self.y, 14.0);
            self.y += 15.0;
        }
    }

    /// The lowest high watermark and the highest log end offset in view, over all replicas.
    fn offset_range(&self) -> (u64, u64) {
        let replicas = self.partition.replicas.iter();
        let samples = replicas.flat_map(|replica| self.samples(replica));
        let offsets: Vec<Offsets> = samples.filter_map(|(.., offsets)| offsets).collect();
        let low = offsets.iter().map(|at| at.high_watermark.min(at.end)).min();
        let high = offsets.iter().map(|at| at.high_watermark.max(at.end)).max();
        let low = low.unwrap_or(0);
        (low, high.unwrap_or(0).max(low + 1))
    }

    /// The offsets of `replica` in view, each with its left and right edge.
    fn samples(&self, replica: &Replica) -> Vec<(f64, f64, Option<Offsets>)> {
        let intervals = replica.offsets.intervals(self.timeline.end);
        let visible = intervals.filter(|(from, to, _)| self.is_visible(*from, *to));
        let x = |at| self.x(at).round();
        visible
            .map(|(from, to, offsets)| (x(from), x(to), *offsets))
            .collect()
    }

    fn lane(&mut self, machine: &Machine, range: (u64, u64), grid: &[f64]) {
        let mut replicas = self.partition.replicas.iter();
        let replica = replicas.find(|replica| replica.broker == machine.broker);
        self.y += 10.0;
        let name = format!("Broker {}", machine.broker);
        self.canvas.text("name", MARGIN, self.y + 13.0, &name);
        self.band(&machine.outages);
        let height = match replica {
            Some(replica) => {
                self.band(&replica.roles);
                PLOT_HEIGHT
            }
            None => {
                self.canvas
                    .text("muted", MARGIN, self.y + 28.0, "no replica");
                NOTE_HEIGHT + 5.0
            }
        };
        self.y += BAND_HEIGHT + 1.0;
        self.canvas.rect("panel", (LEFT, RIGHT), self.y, height);
        self.canvas
            .verticals("grid", grid.iter().copied(), self.y, height);
        let truncations = replica.iter().flat_map(|replica| &replica.truncations);
        let notes: Vec<&Span> = truncations.chain(&machine.faults).collect();
        for span in machine.outages.iter().chain(notes.iter().copied()) {
            self.shade(span, height);
        }
        if let Some(replica) = replica {
            self.plot(replica, range);
        }
        self.notes(&notes, height);
        self.y += height;
        self.steps(&name);
    }

    fn shade(&mut self, span: &Span, height: f64) {
        let Some((left, right)) = self.edges(span) else {
            return;
        };
        let colour = colour(span);
        if span.style == Style::Stopped {
            return self.canvas.rect("hatched", (left, right), self.y, height);
        }
        if span.from < span.to {
            self.canvas
                .rect(&format!("tint {colour}"), (left, right), self.y, height);
        }
        let class = format!("dashed {colour}");
        self.canvas
            .verticals(&class, [left, right].into_iter(), self.y, height);
    }

    fn plot(&mut self, replica: &Replica, (low, high): (u64, u64)) {
        let bottom = self.y + PLOT_HEIGHT - 5.0;
        let y = |offset: u64| {
            let share = offset.saturating_sub(low) as f64 / (high - low) as f64;
            tenths(bottom - share * (PLOT_HEIGHT - 10.0))
        };
        for offset in [low, high] {
            self.canvas
                .text("muted", RIGHT + 6.0, y(offset) + 4.0, &offset.to_string());
        }
        let named = self.timeline.violation.iter().flat_map(|it| &it.records);
        for (_, offset) in
            named.filter(|it| it.0 == self.partition.name && (low..high).contains(&it.1))
        {
            let level = tenths((y(*offset) + y(offset + 1)) / 2.0);
            self.canvas
                .path("dashed record", &format!("M{LEFT} {level}H{RIGHT}"));
        }
        let mut samples = self.samples(replica);
        // Of the values within one pixel, the last is drawn.
        samples.retain(|(left, right, offsets)| left < right || offsets.is_none());
        for run in samples.split(|(.., offsets)| offsets.is_none()) {
            let points = |offset: fn(Offsets) -> u64| -> Vec<(f64, f64)> {
                let run = run
                    .iter()
                    .filter_map(|(l, r, at)| Some((*l, *r, y(offset((*at)?)))));
                run.flat_map(|(left, right, y)| [(left, y), (right, y)])
                    .collect()
            };
            let path = |points: &[(f64, f64)]| match points.first() {
                Some((x, y)) => format!("M{x} {y}{}", steps(points)),
                None => String::new(),
            };
            let (end, watermark) = (points(|at| at.end), points(|at| at.high_watermark));
            let outline: Vec<_> = end.iter().chain(watermark.iter().rev()).copied().collect();
            self.canvas.path("uncommitted", &path(&outline));
            if run
                .iter()
                .any(|(.., at)| at.is_some_and(|at| at.start > low))
            {
                self.canvas
                    .path("dashed normal", &path(&points(|at| at.start)));
            }
            self.canvas.path("end", &path(&end));
            self.canvas.path("watermark", &path(&watermark));
        }
    }

    /// Labels `spans` in the first row that has room. A label that fits nowhere is left out.
    fn notes(&mut self, spans: &[&Span], height: f64) {
        let mut rows: Vec<Vec<(f64, f64)>> = vec![Vec::new(); (height / NOTE_HEIGHT) as usize];
        for span in spans {
            let Some((left, _)) = self.edges(span) else {
                continue;
            };
            let width = text_width(&span.labels[0]) + 10.0;
            let left = (left + 3.0).min(RIGHT - width);
            let right = left + width;
            let is_free = |row: &Vec<(f64, f64)>| row.iter().all(|at| at.1 < left || right < at.0);
            let Some(row) = rows.iter().position(is_free) else {
                continue;
            };
            rows[row].push((left, right));
            let (top, colour) = (self.y + 3.5 + row as f64 * NOTE_HEIGHT, colour(span));
            self.canvas
                .rect(&format!("note {colour}"), (left, right), top, 16.0);
            let class = format!("centre solid {colour}");
            self.canvas
                .text(&class, left + width / 2.0, top + 12.0, &span.labels[0]);
        }
    }

    fn legend(&mut self) {
        let (timeline, selected) = (self.timeline, Some(self.partition.name.clone()));
        let lost = |kind| {
            let mut events = timeline.events.iter();
            events.any(|event| event.is_lost && event.kind == kind && event.partition == selected)
        };
        let lost = match (lost(EventKind::AckAll), lost(EventKind::AckLeader)) {
            (true, _) => "acknowledged, later lost",
            (false, true) => "later lost, as acks=1 allows",
            (false, false) => "",
        };
        let machines = timeline.machines.iter();
        let mut spans = machines.flat_map(|machine| machine.outages.iter().chain(&machine.faults));
        let is_stopped =
            spans.any(|span| span.style == Style::Stopped && span.to > timeline.view.0);
        let stopped = if is_stopped { "not running" } else { "" };
        let entries = [
            ("watermark", "m0 -4h16", "high watermark"),
            ("end", "m0 -4h16", "log end offset"),
            ("uncommitted", "m0 -9h16v10h-16z", "uncommitted"),
            ("line ok", "m12.5 0v-8", "acknowledged"),
            ("line thick critical", "m12 3v-14", lost),
            ("hatched", "m0 -9h16v10h-16z", stopped),
        ];
        let (mut x, baseline) = (MARGIN, self.y + 14.0);
        for (class, shape, label) in entries.into_iter().filter(|entry| !entry.2.is_empty()) {
            self.canvas.path(class, &format!("M{x} {baseline}{shape}"));
            self.canvas.text("muted", x + 22.0, baseline, label);
            x += (text_width(label) + 40.0).round();
        }
        self.y += 14.0 + MARGIN;
    }
}

/// The class that sets the colour of `span`.
fn colour(span: &Span) -> String {
    match span.style {
        Style::Leader | Style::Follower => {
            format!("epoch{}", span.epoch.unwrap_or(0) % EPOCH_COLOURS)
        }
        Style::Normal | Style::Stopped => "normal".to_owned(),
        Style::Active => "ok".to_owned(),
        Style::Degraded => "degraded".to_owned(),
        Style::Critical => "critical".to_owned(),
        Style::Network => "network".to_owned(),
    }
}

/// The smallest of 1, 2, 5, 10, 20 and so on that is at least `least`.
fn round_step(least: u64) -> u64 {
    let power = 10_u64.pow(least.max(1).ilog10());
    let mut steps = [1, 2, 5].into_iter().map(|factor| factor * power);
    steps.find(|step| *step >= least).unwrap_or(10 * power)
}
