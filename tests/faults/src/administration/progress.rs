//! Follows the histories of the long-lived consumers while they run, to find one that has stalled
//! or that fetches without pause. A later fault would often repair either, so the run checks
//! both after every fault.

use super::Event;
use crate::history::{Line, Op, Time, Value};
use anyhow::Result;
use std::collections::HashMap;
use std::fs::File;
use std::io::{BufRead, BufReader, Seek, SeekFrom};
use std::path::PathBuf;

const SECOND: Time = 1_000_000_000;
/// An idle consumer sends two fetches a second to each of three brokers (`fetch.max.wait.ms`). On
/// an overloaded machine, one that spins may send only twice as many.
const IDLE_FETCHES_PER_SECOND_MAX: u64 = 8;

/// What the consumers have recorded so far.
#[derive(Default)]
pub struct Progress {
    /// Each history file, and how many of its bytes were read.
    files: Vec<(PathBuf, u64)>,
    /// The highest value by consumer, topic and partition.
    newest: HashMap<(String, String, i32), Value>,
    /// The fetch counts of each consumer, in order.
    fetches: HashMap<String, Vec<(Time, u64)>>,
}

impl Progress {
    /// Adds the history file of a client program.
    pub fn follow(&mut self, file: PathBuf) {
        self.files.push((file, 0));
    }

    /// Reads the lines that are new.
    pub fn update(&mut self) -> Result<()> {
        let mut lines = Vec::new();
        for (path, position) in &mut self.files {
            let mut file = BufReader::new(File::open(&*path)?);
            file.seek(SeekFrom::Start(*position))?;
            let mut text = Vec::new();
            while file.read_until(b'\n', &mut text)? > 0 && text.ends_with(b"\n") {
                *position += text.len() as u64;
                // Most lines belong to other workloads, and are too many to parse.
                if String::from_utf8_lossy(&text).contains(r#""op":"administration""#) {
                    lines.push(serde_json::from_slice(&text)?);
                }
                text.clear();
            }
        }
        lines.into_iter().for_each(|line| self.add(line));
        Ok(())
    }

    fn add(&mut self, line: Line) {
        match line.op {
            Op::Administration(Event::Delivery { consumer, topic, p, rows }) => {
                let newest = self.newest.entry((consumer, topic, p)).or_insert(-1);
                *newest = rows.iter().map(|(_, v)| *v).fold(*newest, Value::max);
            }
            Op::Administration(Event::Fetches { consumer, total }) => {
                self.fetches.entry(consumer).or_default().push((line.t, total));
            }
            _ => {}
        }
    }

    /// Describes a consumer that lacks a value from `first` on, in any of its partitions.
    pub fn stalled(&self, consumer: &str, partitions: &[(&str, i32)], first: Value) -> Option<String> {
        let lacks = |(topic, p): &&(&str, i32)| {
            let newest = self.newest.get(&(consumer.to_owned(), (*topic).to_owned(), *p));
            newest.is_none_or(|v| *v < first)
        };
        let missing: Vec<_> = partitions.iter().filter(lacks).map(|(topic, p)| format!("{topic}-{p}")).collect();
        (!missing.is_empty()).then(|| format!("{consumer} has none from {}", missing.join(", ")))
    }

    /// Describes a consumer whose latest second, which must be after `since`, was not an idle one.
    pub fn spinning(&self, name: &str, since: Time) -> Option<String> {
        match self.fetch_rate(name, since) {
            None => Some(format!("{name} does not report its fetches")),
            Some(rate) => (rate > IDLE_FETCHES_PER_SECOND_MAX).then(|| format!("{name} sends {rate} fetches a second")),
        }
    }

    fn fetch_rate(&self, consumer: &str, since: Time) -> Option<u64> {
        let mut samples = self.fetches.get(consumer)?.iter().rev().take_while(|(t, _)| *t >= since);
        let (end, last) = samples.next()?;
        let (start, first) = samples.find(|(t, _)| t + SECOND <= *end)?;
        // A consumer that was replaced counts from 0 again.
        Some(last.checked_sub(*first)? * SECOND / (end - start))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    const CONSUMER: &str = "c";

    fn delivery(consumer: &str, p: i32, v: Value) -> Line {
        let event = Event::Delivery { consumer: consumer.to_owned(), topic: "t".to_owned(), p, rows: vec![(0, v)] };
        Line { t: 0, op: Op::Administration(event) }
    }

    /// One count every half second, from time 0.
    fn counted(totals: &[u64]) -> Progress {
        let mut progress = Progress::default();
        for (n, total) in (0..).zip(totals) {
            let event = Event::Fetches { consumer: "c".to_owned(), total: *total };
            progress.add(Line { t: n * SECOND / 2, op: Op::Administration(event) });
        }
        progress
    }

    #[test]
    fn a_consumer_needs_a_new_record_from_each_partition_of_its_topics() {
        let partitions = [("t", 0), ("t", 1), ("t", 2)];
        let mut progress = Progress::default();
        for line in [delivery("c", 0, 10), delivery("c", 1, 9), delivery("d", 2, 11)] {
            progress.add(line);
        }
        assert_eq!(progress.stalled(CONSUMER, &partitions, 10).as_deref(), Some("c has none from t-1, t-2"));
        for line in [delivery("c", 1, 12), delivery("c", 2, 11), delivery("c", 2, 3)] {
            progress.add(line);
        }
        assert_eq!(progress.stalled(CONSUMER, &partitions, 10), None);
    }

    #[test]
    fn a_consumer_spins_until_it_has_an_idle_second() {
        assert_eq!(counted(&[0, 100, 200]).spinning(CONSUMER, 0).as_deref(), Some("c sends 200 fetches a second"));
        assert!(counted(&[0, 100, 200, 203]).spinning(CONSUMER, 0).is_some());
        assert_eq!(counted(&[0, 100, 200, 203, 206]).spinning(CONSUMER, 0), None);
    }

    #[test]
    fn old_or_missing_counts_do_not_show_that_a_consumer_is_idle() {
        assert!(counted(&[]).spinning(CONSUMER, 0).is_some());
        assert!(counted(&[0, 3, 6]).spinning(CONSUMER, SECOND / 2).is_some());
        assert!(counted(&[500, 600, 100]).spinning(CONSUMER, 0).is_some());
    }

    #[test]
    fn half_a_line_is_read_once_it_is_complete() {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        let mut progress = Progress::default();
        progress.follow(file.path().to_owned());
        let line = serde_json::to_string(&delivery("c", 0, 1)).unwrap() + "\n";
        let (head, tail) = line.split_at(line.len() - 5);
        for (part, is_stalled) in [(head, true), (tail, false)] {
            file.write_all(part.as_bytes()).unwrap();
            progress.update().unwrap();
            assert_eq!(progress.stalled(CONSUMER, &[("t", 0)], 1).is_some(), is_stalled);
        }
    }
}
