//! Formats the records that `rookery consume` prints.

use super::lines::Separator;
use super::output::say;
use super::record_encoding::{Encoding, Encodings};
use super::record_json;
use super::schema::Decoder;
use bytes::Bytes;
use parking_lot::Mutex;
use rookery_api::{DecodedData, DecodedRecord};
use rookery_base::text::{escape, escape_bytes};
use rookery_protocol::batch::Record;
use rookery_raft::ids::TopicPartition;
use rookery_schema::wire::Part;
use std::io::{self, Write};
use std::str::FromStr;

/// Output is written at this size, because decoded records can be much larger than the fetch
/// response.
const WRITE_BYTES: usize = 1 << 20;

/// A parsed `--format`. The placeholders are kcat's, plus rpk's `%v`, `%V` and `%d`, and `%H`.
#[derive(Clone)]
pub struct Template(Vec<Piece>);

#[derive(Clone)]
enum Piece {
    Literal(Vec<u8>),
    Topic,
    Partition,
    Offset,
    Timestamp,
    Key,
    KeyLength,
    Value,
    ValueLength,
    Headers,
    /// The headers as Kafka's console consumer prints them.
    KafkaHeaders,
}

impl FromStr for Template {
    type Err = String;

    fn from_str(mut text: &str) -> Result<Self, String> {
        let literal = |text: &str| text.parse().map(|Separator(bytes)| Piece::Literal(bytes));
        let mut pieces = Vec::new();
        while let Some((before, after)) = text.split_once('%') {
            let mut rest = after.chars();
            let placeholder = match rest.next() {
                Some('t') => Piece::Topic,
                Some('p') => Piece::Partition,
                Some('o') => Piece::Offset,
                Some('T' | 'd') => Piece::Timestamp,
                Some('k') => Piece::Key,
                Some('K') => Piece::KeyLength,
                Some('s' | 'v') => Piece::Value,
                Some('S' | 'V') => Piece::ValueLength,
                Some('h') => Piece::Headers,
                Some('H') => Piece::KafkaHeaders,
                Some('%') => literal("%")?,
                _ => return Err("expected one of %t %p %o %T %k %K %v %V %h %H %%".to_owned()),
            };
            pieces.extend([literal(before)?, placeholder]);
            text = rest.as_str();
        }
        pieces.push(literal(text)?);
        Ok(Self(pieces))
    }
}

/// What to print of each record.
pub enum Layout {
    Value,
    Details,
    Json,
    Template(Template),
}

/// Turns records into output.
pub struct Printer {
    pub layout: Layout,
    pub encodings: Encodings,
    /// The text for a null field, if it is not the layout's own.
    pub null: Option<String>,
    /// Whether to escape control characters in the data.
    pub is_terminal: bool,
    /// With `--decode`.
    pub decoder: Option<Mutex<Decoder>>,
}

/// The records of one fetch response, until they are written.
#[derive(Default)]
pub struct PendingOutput {
    text: Vec<u8>,
    undecoded: Vec<(TopicPartition, Vec<Record>)>,
}

impl Printer {
    /// Adds records to `unwritten`. Formats them at once unless that can block, because records
    /// take more memory than their text.
    pub fn add(&self, unwritten: &mut PendingOutput, id: &TopicPartition, records: Vec<Record>) {
        match self.decoder {
            Some(_) => unwritten.undecoded.push((id.clone(), records)),
            None => records.iter().for_each(|record| self.print(&mut unwritten.text, id, record)),
        }
    }

    /// Decodes and writes the records. Blocks on `out` and on the schema registry.
    pub fn write(&self, mut out: impl Write, PendingOutput { mut text, undecoded }: PendingOutput) -> io::Result<()> {
        for (id, records) in &undecoded {
            for record in records {
                self.print(&mut text, id, record);
                if text.len() >= WRITE_BYTES {
                    out.write_all(&text)?;
                    text.clear();
                }
            }
        }
        out.write_all(&text)
    }

    /// Appends one record to `out`.
    fn print(&self, out: &mut Vec<u8>, id: &TopicPartition, record: &Record) {
        match &self.layout {
            Layout::Template(Template(pieces)) => return pieces.iter().for_each(|p| self.piece(out, p, id, record)),
            Layout::Json => out.extend(escape(&self.json(id, record)).as_bytes()),
            Layout::Details => {
                out.extend(format!("{}\t{}\t{}\t", id.partition, record.offset, record.timestamp).as_bytes());
                self.part(out, id, record, Part::Key, "null");
                out.push(b'\t');
                self.piece(out, &Piece::Value, id, record);
            }
            Layout::Value => self.piece(out, &Piece::Value, id, record),
        }
        out.push(b'\n');
    }

    fn piece(&self, out: &mut Vec<u8>, piece: &Piece, id: &TopicPartition, record: &Record) {
        let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or("-1".to_owned(), |bytes| bytes.len().to_string());
        match piece {
            Piece::Literal(bytes) => out.extend(bytes),
            Piece::Topic => self.data(out, id.topic.as_bytes()),
            Piece::Partition => out.extend(id.partition.to_string().as_bytes()),
            Piece::Offset => out.extend(record.offset.to_string().as_bytes()),
            Piece::Timestamp => out.extend(record.timestamp.to_string().as_bytes()),
            Piece::Key => self.part(out, id, record, Part::Key, ""),
            Piece::KeyLength => out.extend(length(&record.key).as_bytes()),
            Piece::Value => self.part(out, id, record, Part::Value, ""),
            Piece::ValueLength => out.extend(length(&record.value).as_bytes()),
            Piece::KafkaHeaders if record.headers.is_empty() => out.extend(b"NO_HEADERS"),
            Piece::Headers | Piece::KafkaHeaders => {
                for (index, header) in record.headers.iter().enumerate() {
                    out.extend((index > 0).then_some(b','));
                    self.data(out, header.key.as_bytes());
                    out.push(if matches!(piece, Piece::Headers) { b'=' } else { b':' });
                    self.field(out, header.value.as_ref(), self.encodings.header(), "");
                }
            }
        }
    }

    fn decode(&self, id: &TopicPartition, record: &Record, part: Part) -> Option<DecodedData> {
        self.decoder.as_ref()?.lock().decode(&id.topic, record, part)
    }

    fn json(&self, id: &TopicPartition, record: &Record) -> String {
        let [key, value] = [Part::Key, Part::Value].map(|part| self.decode(id, record, part));
        let object = record_json::object(&id.topic, id.partition, record, self.encodings);
        record_json::line(object, Some(&DecodedRecord { key, value }))
    }

    fn part(&self, out: &mut Vec<u8>, id: &TopicPartition, record: &Record, part: Part, null: &str) {
        match self.decode(id, record, part) {
            Some(DecodedData { json: Some(json), .. }) => return self.data(out, json.as_bytes()),
            Some(DecodedData { error: Some(reason), .. }) => {
                say(format_args!("warning: cannot decode the {} of {id}@{}: {reason}", part.name(), record.offset));
            }
            _ => {}
        }
        match part {
            Part::Key => self.field(out, record.key.as_ref(), self.encodings.key(), null),
            Part::Value => self.field(out, record.value.as_ref(), self.encodings.value(), null),
        }
    }

    fn field(&self, out: &mut Vec<u8>, bytes: Option<&Bytes>, encoding: Encoding, null: &str) {
        match bytes {
            Some(bytes) => self.data(out, &encoding.encode(bytes)),
            None => out.extend(self.null.as_deref().unwrap_or(null).as_bytes()),
        }
    }

    fn data(&self, out: &mut Vec<u8>, bytes: &[u8]) {
        match self.is_terminal {
            true => out.extend(escape_bytes(bytes).as_bytes()),
            false => out.extend(bytes),
        }
    }
}
