//! The format string of `consume -f`, which renders a record as text.

use std::io::{self, Write};

use highwater_protocol_kafka::batch::WireRecord;
use highwater_real_runtime::time;

use super::failure::Failure;

/// A parsed format.
pub struct Format(Vec<Piece>);

enum Piece {
    Text(Vec<u8>),
    Field(Field),
}

#[derive(Clone, Copy)]
enum Field {
    Topic,
    Partition,
    Offset,
    Key,
    KeyLen,
    Value,
    ValueLen,
    TimestampMs,
    Timestamp,
    Headers,
}

impl Format {
    /// Parses `text`: fields such as `%t`, and the escapes `\n`, `\t`, `\r`, `\0`, `\\` and `%%`.
    ///
    /// # Errors
    /// A usage failure for an unknown field or escape.
    pub fn parse(text: &str) -> Result<Self, Failure> {
        let mut pieces = Vec::new();
        let mut plain = Vec::new();
        let mut letters = text.chars();
        while let Some(letter) = letters.next() {
            let next = if matches!(letter, '%' | '\\') {
                letters.next()
            } else {
                None
            };
            let field = match (letter, next) {
                ('%', Some('t')) => Field::Topic,
                ('%', Some('p')) => Field::Partition,
                ('%', Some('o')) => Field::Offset,
                ('%', Some('k')) => Field::Key,
                ('%', Some('K')) => Field::KeyLen,
                ('%', Some('v' | 's')) => Field::Value,
                ('%', Some('V' | 'S')) => Field::ValueLen,
                ('%', Some('T')) => Field::TimestampMs,
                ('%', Some('D')) => Field::Timestamp,
                ('%', Some('h')) => Field::Headers,
                _ => {
                    plain.extend(plain_byte(letter, next)?);
                    continue;
                }
            };
            pieces.push(Piece::Text(std::mem::take(&mut plain)));
            pieces.push(Piece::Field(field));
        }
        pieces.push(Piece::Text(plain));
        Ok(Self(pieces))
    }

    /// Writes `record` in this format. A null key or value is written as empty.
    ///
    /// # Errors
    /// If writing to `out` fails.
    pub fn write(
        &self,
        out: &mut impl Write,
        topic: &str,
        partition: i32,
        record: &WireRecord,
    ) -> io::Result<()> {
        let len = |bytes: &Option<bytes::Bytes>| bytes.as_ref().map_or(-1, |b| b.len() as i64);
        for piece in &self.0 {
            match piece {
                Piece::Text(text) => out.write_all(text)?,
                Piece::Field(Field::Topic) => out.write_all(topic.as_bytes())?,
                Piece::Field(Field::Partition) => write!(out, "{partition}")?,
                Piece::Field(Field::Offset) => write!(out, "{}", record.offset)?,
                Piece::Field(Field::Key) => out.write_all(record.key.as_deref().unwrap_or(b""))?,
                Piece::Field(Field::KeyLen) => write!(out, "{}", len(&record.key))?,
                Piece::Field(Field::Value) => {
                    out.write_all(record.value.as_deref().unwrap_or(b""))?;
                }
                Piece::Field(Field::ValueLen) => write!(out, "{}", len(&record.value))?,
                Piece::Field(Field::TimestampMs) => write!(out, "{}", record.timestamp)?,
                Piece::Field(Field::Timestamp) => {
                    out.write_all(time::rfc3339(record.timestamp).as_bytes())?;
                }
                Piece::Field(Field::Headers) => write_headers(out, record)?,
            }
        }
        Ok(())
    }
}

fn plain_byte(letter: char, next: Option<char>) -> Result<Vec<u8>, Failure> {
    let plain = match (letter, next) {
        ('%', Some('%')) => '%',
        ('\\', Some('n')) => '\n',
        ('\\', Some('t')) => '\t',
        ('\\', Some('r')) => '\r',
        ('\\', Some('0')) => '\0',
        ('\\', Some('\\')) => '\\',
        ('%' | '\\', next) => {
            let sign: String = std::iter::once(letter).chain(next).collect();
            return Err(Failure::usage(format!(
                "unknown sequence {sign:?} in the format. Use %t topic, %p partition, %o offset, \
                 %k key, %K key length, %v value, %V value length, %T milliseconds, %D date, %h \
                 headers, %% and \\n \\t \\r \\0 \\\\."
            )));
        }
        (letter, _) => letter,
    };
    Ok(plain.to_string().into_bytes())
}

/// The headers of `record` as a table cell; `-` if there are none.
pub(super) fn headers(record: &WireRecord) -> String {
    let mut bytes = Vec::new();
    write_headers(&mut bytes, record).expect("writing to a Vec cannot fail");
    if bytes.is_empty() {
        return "-".to_owned();
    }
    String::from_utf8_lossy(&bytes).escape_debug().to_string()
}

fn write_headers(out: &mut impl Write, record: &WireRecord) -> io::Result<()> {
    for (index, header) in record.headers.iter().enumerate() {
        if index > 0 {
            out.write_all(b",")?;
        }
        out.write_all(&header.key)?;
        if let Some(value) = &header.value {
            out.write_all(b"=")?;
            out.write_all(value)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_rendered_according_to_the_format() {
        let record = WireRecord::new(0, None, Some("v".into()));
        let format = Format::parse(r"%t-%p\t%o %K:%k %v %T %D 100%%\n").expect("a valid format");
        let mut out = Vec::new();
        format
            .write(&mut out, "a", 3, &record)
            .expect("writing to a Vec cannot fail");
        assert_eq!(
            String::from_utf8_lossy(&out),
            "a-3\t0 -1: v 0 1970-01-01T00:00:00.000Z 100%\n"
        );
    }

    #[test]
    fn an_unknown_sequence_is_rejected() {
        assert!(Format::parse("%x").is_err());
        assert!(Format::parse("100%").is_err());
    }
}
