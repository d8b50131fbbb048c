//! The output of `demo`: each message in two columns, as MQTT and as Kafka see it.

use std::fmt::Write as _;
use std::io::{self, Write};

use bytes::Bytes;
use highwater_protocol_kafka::batch::WireRecord;

use super::device::Message;
use crate::command::terminal::{self, Colours, Style, WIDTH, printable, wrap};

/// The width of each column. The arrow between them takes the rest.
const COLUMN: usize = (WIDTH - 4) / 2;

const MQTT: Style = Style::Cyan;
const KAFKA: Style = Style::Magenta;

/// A record and its partition.
pub type Located = (i32, WireRecord);

/// The lines of one column.
type Column = Vec<(Style, String)>;

/// Writes to standard output, in at most [`WIDTH`] columns.
pub struct Screen {
    colours: Colours,
}

impl Screen {
    /// Uses colours if standard output is a terminal.
    pub fn new() -> Self {
        let colours = Colours::detect();
        Self { colours }
    }

    /// Explains the set-up, and starts the first part. `name` is the topic.
    pub fn introduce(&self, name: &str, is_endless: bool) -> io::Result<()> {
        let title = self
            .colours
            .apply(Style::Bold, "Highwater demo: one log, two protocols");
        let filter = self.colours.apply(MQTT, &format!("{name}/#"));
        let topic = self.colours.apply(KAFKA, name);
        let stop = if is_endless {
            " Press Ctrl-C to go on."
        } else {
            ""
        };
        writeln!(
            terminal::raw_stdout(),
            "{title}\n\nA mapping rule stores the MQTT topics {filter} in the Kafka topic\n\
             {topic}. There is no bridge: each message is a record.{stop}\n"
        )?;
        self.heading(
            (MQTT, "Sensors publish with MQTT"),
            (KAFKA, "A Kafka consumer fetches"),
        )
    }

    /// Shows a published message next to the record that was fetched from `topic`.
    pub fn to_kafka(&self, message: &Message, topic: &str, record: &Located) -> io::Result<()> {
        self.pair(&message_column(message), &record_column(topic, record))
    }

    /// Shows a produced record next to the message that the subscriber of `filter` has received.
    pub fn to_mqtt(
        &self,
        topic: &str,
        record: &Located,
        filter: &str,
        message: &Message,
    ) -> io::Result<()> {
        let filter = self.colours.apply(MQTT, filter);
        writeln!(
            terminal::raw_stdout(),
            "The other direction: a heater subscribes to {filter}.\n"
        )?;
        self.heading(
            (KAFKA, "A Kafka producer writes"),
            (MQTT, "The MQTT subscriber receives"),
        )?;
        self.pair(&record_column(topic, record), &message_column(message))
    }

    /// Says what remains and what to try. `kept` has the commands that remove what was kept.
    /// The console is assumed to share `host` and `has_tls` with the Kafka listener.
    pub fn next_steps(
        &self,
        name: &str,
        kept: Option<&[String]>,
        (host, has_tls): (&str, bool),
    ) -> io::Result<()> {
        let mut text = String::new();
        let steps = match kept {
            Some(commands) => {
                text.push_str(
                    "Kept the topic, its rule and the retained messages. To remove them:\n",
                );
                for command in commands {
                    let _ = writeln!(text, "  {command}");
                }
                vec![
                    (format!("consume {name} --offset start"), "the records"),
                    (format!("sub '{name}/#'"), "the retained messages"),
                    (format!("pub {name}/hall/temp 19.5"), "add a sensor"),
                ]
            }
            None => {
                text.push_str(
                    "Removed the demo's topic, rule and retained messages (--keep keeps them).\n",
                );
                vec![
                    (
                        "map set 'sensors/#' sensors".to_owned(),
                        "map MQTT topics to a topic",
                    ),
                    ("pub sensors/kitchen 21.5".to_owned(), "publish with MQTT"),
                    (
                        "consume sensors --offset start".to_owned(),
                        "read it with Kafka",
                    ),
                ]
            }
        };
        let _ = writeln!(text, "\n{}", self.colours.apply(Style::Bold, "Try next"));
        for (command, comment) in steps {
            let comment = self.colours.apply(Style::Dim, &format!("# {comment}"));
            let _ = writeln!(text, "  highwater {command:38} {comment}");
        }
        let host = if host.contains(':') {
            format!("[{host}]")
        } else {
            host.to_owned()
        };
        let scheme = if has_tls { "https" } else { "http" };
        let url = self
            .colours
            .apply(Style::Bold, &format!("{scheme}://{host}:9640"));
        writeln!(
            terminal::raw_stdout(),
            "{text}\nThe console shows every record in both forms. Its default address is\n{url}; \
             `highwater start` prints the actual one."
        )
    }

    fn heading(&self, left: (Style, &str), right: (Style, &str)) -> io::Result<()> {
        let column = |(style, text): (Style, &str)| {
            vec![(Style::Bold, text.to_owned()), (style, "─".repeat(COLUMN))]
        };
        self.rows(&column(left), &column(right), "")
    }

    fn pair(&self, left: &Column, right: &Column) -> io::Result<()> {
        self.rows(left, right, " -> ")?;
        writeln!(terminal::raw_stdout())
    }

    /// `arrow` is between the first lines of the columns.
    fn rows(&self, left: &Column, right: &Column, mut arrow: &str) -> io::Result<()> {
        let mut text = String::new();
        for at in 0..left.len().max(right.len()) {
            let [(left, left_len), (right, _)] = [left, right].map(|column| {
                let Some((style, cell)) = column.get(at) else {
                    return (String::new(), 0);
                };
                let cell: String = printable(cell).chars().take(COLUMN).collect();
                (self.colours.apply(*style, &cell), cell.chars().count())
            });
            let padding = " ".repeat(COLUMN - left_len);
            let _ = writeln!(
                text,
                "{}",
                format!("{left}{padding}{arrow:4}{right}").trim_end()
            );
            arrow = "";
        }
        terminal::raw_stdout().write_all(text.as_bytes())
    }
}

fn message_column(message: &Message) -> Column {
    let retained = if message.retain { ", retained" } else { "" };
    let mut column = vec![
        (MQTT, message.topic.clone()),
        (Style::Green, message.payload.clone()),
        (Style::Dim, format!("QoS {}{retained}", message.qos.level())),
    ];
    let content_type = message.content_type.iter();
    column.extend(content_type.map(|it| (Style::Dim, format!("content type {it}"))));
    let properties = message.user_properties.iter();
    column.extend(properties.map(|(key, value)| (Style::Dim, format!("property {key}={value}"))));
    column
}

fn record_column(topic: &str, (partition, record): &Located) -> Column {
    let text = |bytes: Option<&Bytes>| {
        String::from_utf8_lossy(bytes.map_or(&[], |it| &it[..])).into_owned()
    };
    let mut column = vec![
        (
            KAFKA,
            format!("{topic} partition {partition} offset {}", record.offset),
        ),
        (Style::Green, text(record.value.as_ref())),
        (MQTT, format!("key {}", text(record.key.as_ref()))),
    ];
    let mut headers = "headers".to_owned();
    for header in &record.headers {
        let _ = write!(
            headers,
            " {}={}",
            text(Some(&header.key)),
            text(header.value.as_ref())
        );
    }
    column.extend(
        wrap(&headers, COLUMN)
            .into_iter()
            .map(|line| (Style::Dim, line)),
    );
    column
}
