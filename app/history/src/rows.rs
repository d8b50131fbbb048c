//! Writes the records of a query as CSV or as JSON lines.

use std::collections::BTreeSet;
use std::io::Write;
use std::sync::LazyLock;

use base64::prelude::{BASE64_STANDARD, Engine};
use highwater_protocol_admin::history::{HistorySource, Refusal};
use highwater_record::Headers;
use highwater_schema::Decoded;
use serde::{Deserialize, Serialize};

use crate::fields::{Members, WHOLE, as_json};
use crate::messages::Found;
use crate::{HistoryError, Reader};

/// The number of fields of an export, and the size of the path of each.
const FIELDS_MAX: usize = 100;
const PATH_BYTES_MAX: usize = 512;

/// Rows are written this many bytes at a time.
const CHUNK_BYTES: usize = 64 << 10;

/// In CSV, what follows this is base64.
const BASE64_PREFIX: &[u8] = b"base64:";

/// The syntax of the rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RowFormat {
    /// RFC 4180, with a header.
    Csv,
    /// One JSON object on each line.
    Jsonl,
}

/// What an export has written.
#[derive(Debug, Default)]
pub struct Summary {
    /// The number of records.
    pub count: u64,
    /// How many of them are not decoded.
    pub undecoded_count: u64,
    /// The reason for the first of those.
    pub first_failure: Option<String>,
}

/// The columns and the syntax of an export.
pub struct Export {
    is_mqtt: bool,
    /// Each path with the name of its column.
    fields: Vec<(String, String)>,
    cells: Cells,
    /// The last second that was written, and its text.
    second: (i64, String),
}

/// The rows that are not written yet. Within a row, a comma follows each cell.
struct Cells {
    format: RowFormat,
    out: Vec<u8>,
}

/// The content of one cell.
#[derive(Clone, Copy)]
enum Cell<'a> {
    Null,
    Json(&'a str),
    Bytes(&'a [u8]),
}

impl Export {
    /// With `fields`, each is a column in place of the whole value.
    ///
    /// # Errors
    /// [`Refusal::Invalid`].
    pub fn new(
        format: RowFormat,
        source: &HistorySource,
        fields: &[String],
    ) -> Result<Self, HistoryError> {
        let is_valid = |path: &String| (1..=PATH_BYTES_MAX).contains(&path.len());
        let has_repeats = BTreeSet::from_iter(fields).len() < fields.len();
        if fields.len() > FIELDS_MAX || has_repeats || !fields.iter().all(is_valid) {
            let why = format!(
                "Give at most {FIELDS_MAX} different fields, each of 1 to {PATH_BYTES_MAX} bytes."
            );
            return Err(Refusal::Invalid(why).into());
        }
        let is_mqtt = matches!(source, HistorySource::Mqtt(_));
        let (fixed, whole) = names(is_mqtt);
        let with_column = |path: &String| {
            let mut taken = fixed.iter().chain(&["error"]);
            if taken.any(|name| path.eq_ignore_ascii_case(name)) {
                return (path.clone(), format!("{whole}.{path}"));
            }
            (path.clone(), path.clone())
        };
        let out = Vec::with_capacity(2 * CHUNK_BYTES);
        Ok(Self {
            is_mqtt,
            fields: fields.iter().map(with_column).collect(),
            cells: Cells { format, out },
            second: (i64::MIN, String::new()),
        })
    }

    /// Writes all records of `reader` to `out`. Nothing is written before all partitions were searched.
    ///
    /// # Errors
    /// [`HistoryError`]. If rows were written, a last line follows on which a parser of the format fails.
    pub fn run(mut self, reader: Reader<'_>, out: &mut dyn Write) -> Result<Summary, HistoryError> {
        if self.cells.format == RowFormat::Csv {
            self.put_header();
        }
        let (mut summary, mut has_written) = (Summary::default(), false);
        let result = reader.read(&mut |found| {
            let failure = found.failure();
            self.put_row(found, failure.as_deref());
            summary.count += 1;
            summary.undecoded_count += u64::from(failure.is_some());
            summary.first_failure = summary.first_failure.take().or(failure);
            if self.cells.out.len() >= CHUNK_BYTES {
                has_written = true;
                out.write_all(&self.cells.out)?;
                self.cells.out.clear();
            }
            Ok(())
        });
        if let Err(error) = result {
            if has_written && !matches!(error, HistoryError::Output(_)) {
                let why = error.to_string().replace(['"', '\n'], " ");
                // The quote is never closed.
                let _ = writeln!(out, "\"INCOMPLETE: {why}");
            }
            return Err(error);
        }
        out.write_all(&self.cells.out)?;
        out.flush()?;
        Ok(summary)
    }

    fn put_header(&mut self) {
        let (fixed, whole) = names(self.is_mqtt);
        let mut columns = Vec::from_iter(self.fields.iter().map(|(_, column)| column.as_str()));
        if columns.is_empty() {
            columns.push(whole);
        }
        for name in fixed.iter().chain(&columns).chain(&["error"]) {
            self.cells.put(name, Cell::Bytes(name.as_bytes()));
        }
        self.cells.end_row();
    }

    fn put_row(&mut self, found: &Found<'_>, failure: Option<&str>) {
        let (entry, is_csv) = (&found.entry, self.cells.format == RowFormat::Csv);
        if !is_csv {
            self.cells.out.push(b'{');
        }
        self.put_time(entry.timestamp);
        let (fixed, whole) = names(self.is_mqtt);
        let cells = &mut self.cells;
        if !self.is_mqtt {
            cells.put_number("partition", found.partition.into());
            cells.put_number("offset", entry.offset.0);
        }
        let key = match &found.key {
            Decoded::Json { text, .. } => Cell::Json(text),
            Decoded::Plain | Decoded::Failed(_) => entry.name.map_or(Cell::Null, Cell::Bytes),
        };
        cells.put(fixed[fixed.len() - 1], key);
        let raw = entry.value.map_or(Cell::Null, Cell::Bytes);
        if self.fields.is_empty() {
            // In CSV, text is the same whether or not it is JSON, unless it begins like a formula or a string.
            let is_same = is_csv
                && found.value == Decoded::Plain
                && entry.value.is_some_and(|bytes| bytes.starts_with(b"{"));
            let json = if is_same { None } else { found.json() };
            cells.put(whole, json.map_or(raw, Cell::Json));
            let has_headers = !is_csv && !entry.headers.is_empty();
            if has_headers && self.is_mqtt {
                cells.put_headers("user_properties", entry.headers);
            } else if has_headers {
                cells.put_headers("headers", entry.headers);
            }
        } else {
            let json = found.json();
            let members = Members::of(json.unwrap_or_default());
            let is_object = json.is_some_and(|json| json.starts_with('{'));
            for (path, column) in &self.fields {
                if path == WHOLE && failure.is_none() && !is_object {
                    cells.put(column, json.map_or(raw, Cell::Json));
                } else {
                    cells.put(column, members.get(path).map_or(Cell::Null, Cell::Json));
                }
            }
        }
        if is_csv || failure.is_some() {
            let why = failure.map(str::as_bytes);
            cells.put("error", why.map_or(Cell::Null, Cell::Bytes));
        }
        cells.end_row();
    }

    /// A record without a timestamp, or with one beyond the year 9999, has no time.
    fn put_time(&mut self, ms: i64) {
        let (second, rest) = (ms.div_euclid(1_000), ms.rem_euclid(1_000));
        if second != self.second.0 {
            let text = match jiff::Timestamp::from_second(second) {
                Ok(time) if ms >= 0 => time.to_string().replace('Z', "."),
                _ => String::new(),
            };
            self.second = (second, text);
        }
        if self.second.1.is_empty() {
            return self.cells.put("time", Cell::Null);
        }
        let quote: &[u8] = match self.cells.format {
            RowFormat::Csv => b"",
            RowFormat::Jsonl => b"\"",
        };
        self.cells.put_name("time", "");
        let digits = [rest / 100, rest / 10 % 10, rest % 10].map(|digit| b'0' + digit as u8);
        for part in [quote, self.second.1.as_bytes(), &digits, b"Z", quote, b","] {
            self.cells.out.extend_from_slice(part);
        }
    }
}

/// The first columns, and that of the whole value.
fn names(is_mqtt: bool) -> (&'static [&'static str], &'static str) {
    if is_mqtt {
        (&["time", "topic"], "payload")
    } else {
        (&["time", "partition", "offset", "key"], "value")
    }
}

impl Cells {
    fn put(&mut self, name: &str, cell: Cell<'_>) {
        match (self.format, cell) {
            (RowFormat::Csv, _) => put_csv(&mut self.out, cell),
            (RowFormat::Jsonl, Cell::Null) => self.put_json(name, "null"),
            (RowFormat::Jsonl, Cell::Json(json)) => self.put_json(name, json),
            (RowFormat::Jsonl, Cell::Bytes(bytes)) => {
                match text_kinds(bytes).and_then(|_| str::from_utf8(bytes).ok()) {
                    Some(text) => self.put_scalar(name, "", text),
                    None => self.put_scalar(name, "_base64", BASE64_STANDARD.encode(bytes)),
                }
            }
        }
        self.out.push(b',');
    }

    fn put_number(&mut self, name: &str, number: u64) {
        self.put_scalar(name, "", number);
        self.out.push(b',');
    }

    fn put_headers(&mut self, name: &str, block: &[u8]) {
        self.put_name(name, "");
        self.out.push(b'[');
        for (key, value) in Headers::new(block) {
            self.out.push(b'{');
            self.put("key", Cell::Bytes(key));
            self.put("value", value.map_or(Cell::Null, Cell::Bytes));
            self.out.pop();
            self.out.extend_from_slice(b"},");
        }
        self.out.pop_if(|last| *last == b',');
        self.out.extend_from_slice(b"],");
    }

    fn end_row(&mut self) {
        self.out.pop();
        self.out.extend_from_slice(match self.format {
            RowFormat::Csv => b"\r\n",
            RowFormat::Jsonl => b"}\n",
        });
    }

    fn put_json(&mut self, name: &str, json: &str) {
        self.put_name(name, "");
        let start = self.out.len();
        self.out.extend_from_slice(json.as_bytes());
        // A line break cannot be inside a string.
        for at in memchr::memchr2_iter(b'\n', b'\r', json.as_bytes()) {
            self.out[start + at] = b' ';
        }
    }

    fn put_scalar(&mut self, name: &str, suffix: &str, value: impl Serialize) {
        self.put_name(name, suffix);
        serde_json::to_writer(&mut self.out, &value).expect("a Vec takes any scalar");
    }

    fn put_name(&mut self, name: &str, suffix: &str) {
        if self.format == RowFormat::Jsonl {
            serde_json::to_writer(&mut self.out, name).expect("a Vec takes any string");
            self.out.pop();
            self.out.extend_from_slice(suffix.as_bytes());
            self.out.extend_from_slice(b"\":");
        }
    }
}

/// The kinds of bytes, as bits. In some languages, spreadsheets split at a semicolon.
const CONTROL: u8 = 1;
const NEEDS_QUOTES: u8 = 2;
const NOT_ASCII: u8 = 4;

static KINDS: LazyLock<[u8; 256]> = LazyLock::new(|| {
    std::array::from_fn(|byte| match byte as u8 {
        b'"' | b',' | b';' | b'\t' | b'\n' | b'\r' => NEEDS_QUOTES,
        ..b' ' => CONTROL,
        0x80.. => NOT_ASCII,
        _ => 0,
    })
});

/// The kinds of `bytes`, if they are UTF-8 without control characters other than tab and line breaks.
fn text_kinds(bytes: &[u8]) -> Option<u8> {
    let table = &*KINDS;
    let kinds = bytes
        .iter()
        .fold(0, |kinds, byte| kinds | table[usize::from(*byte)]);
    (kinds & CONTROL == 0 && (kinds & NOT_ASCII == 0 || str::from_utf8(bytes).is_ok()))
        .then_some(kinds)
}

fn put_csv(out: &mut Vec<u8>, cell: Cell<'_>) {
    let bytes = match cell {
        Cell::Null | Cell::Json("null") => return,
        Cell::Json(json) if json.starts_with('"') => {
            let text = serde_json::from_str::<String>(json).unwrap_or_else(|_| json.to_owned());
            return put_csv(out, Cell::Bytes(text.as_bytes()));
        }
        Cell::Json(json) => json.as_bytes(),
        Cell::Bytes(bytes) => bytes,
    };
    let Some(kinds) = text_kinds(bytes).filter(|_| !bytes.starts_with(BASE64_PREFIX)) else {
        return out.extend([BASE64_PREFIX, BASE64_STANDARD.encode(bytes).as_bytes()].concat());
    };
    // A spreadsheet reads a negative number as a number.
    let is_formula = match bytes.iter().find(|byte| **byte != b' ') {
        Some(b'-') => as_json(bytes).is_none(),
        first => matches!(first, Some(b'=' | b'+' | b'@' | b'\t' | b'\r' | b'\n')),
    };
    if !is_formula && kinds & NEEDS_QUOTES == 0 {
        return out.extend_from_slice(bytes);
    }
    out.extend_from_slice(if is_formula { b"\"'" } else { b"\"" });
    // The space is filled with quotes, of which those remain that double one or end the cell.
    let mut end = out.len();
    out.resize(end + 2 * bytes.len() + 1, b'"');
    for byte in bytes {
        out[end] = *byte;
        end += 1 + usize::from(*byte == b'"');
    }
    out.truncate(end + 1);
}

#[cfg(test)]
mod tests {
    use highwater_protocol_admin::history::HistoryEntry;
    use highwater_types::Offset;

    use super::*;

    fn row(format: RowFormat, fields: &[&str], payload: &[u8]) -> String {
        let fields = Vec::from_iter(fields.iter().map(|path| (*path).to_owned()));
        let mut export = Export::new(format, &HistorySource::Mqtt(Vec::new()), &fields).unwrap();
        let entry = HistoryEntry {
            offset: Offset(0),
            timestamp: 1_007,
            name: Some(b"a/b"),
            value: Some(payload),
            headers: &[],
        };
        let found = Found {
            partition: 0,
            entry,
            key: Decoded::Plain,
            value: Decoded::Plain,
        };
        export.put_row(&found, None);
        String::from_utf8(export.cells.out).unwrap()
    }

    #[test]
    fn in_csv_a_payload_stays_text_and_a_number_stays_a_number() {
        for (payload, cell) in [
            (&b"-21.5"[..], "-21.5"),
            (b"=1+1", "\"'=1+1\""),
            (b" @SUM(A1)", "\"' @SUM(A1)\""),
            (b"-1+cmd", "\"'-1+cmd\""),
            (b"\"=A1\"", "\"'=A1\""),
            (b"\"-0.50\"", "-0.50"),
            (b"a,\"b\"\n", "\"a,\"\"b\"\"\n\""),
            (b"{\"a\":1}", "\"{\"\"a\"\":1}\""),
            (b"\xff\x00", "base64:/wA="),
            (b"base64:x", "base64:YmFzZTY0Ong="),
            (b"", ""),
        ] {
            let expected = format!("1970-01-01T00:00:01.007Z,a/b,{cell},\r\n");
            assert_eq!(row(RowFormat::Csv, &[], payload), expected);
        }
    }

    #[test]
    fn in_jsonl_a_row_is_one_line_with_the_chosen_fields() {
        let check = |fields: &[&str], payload: &[u8], rest: &str| {
            let start = r#""time":"1970-01-01T00:00:01.007Z","topic":"a/b""#;
            let expected = format!("{{{start},{rest}}}\n");
            assert_eq!(row(RowFormat::Jsonl, fields, payload), expected);
        };
        check(&[], b"{\n\"t\": 1.10}", r#""payload":{ "t": 1.10}"#);
        check(&[], b"on", r#""payload":"on""#);
        check(&[], b"\xff", r#""payload_base64":"/w==""#);
        check(&["value"], b"21.5", r#""value":21.5"#);
        check(
            &["value", "time", "a.b"],
            br#"{"time":5,"a":{"b":"x"}}"#,
            r#""value":null,"payload.time":5,"a.b":"x""#,
        );
    }
}
