//! Log formatters that apply [`escape`] to every event, so that no value can forge a log line or
//! control the reader's terminal.

use crate::text::escape;
use std::fmt;
use tracing::{Event, Subscriber};
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

/// For the text format: escapes the message and the fields of events and spans, and leaves the
/// colors of the time and the level intact.
pub struct EscapedFields;

impl<'writer> FormatFields<'writer> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'writer>, fields: R) -> fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&escape(&text))
    }
}

/// For the JSON format, which by itself escapes only ASCII controls. Values stay exact.
pub struct EscapedLine<F>(pub F);

impl<S, N, F> FormatEvent<S, N> for EscapedLine<F>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    F: FormatEvent<S, N>,
{
    fn format_event(&self, context: &FmtContext<'_, S, N>, mut writer: Writer<'_>, event: &Event<'_>) -> fmt::Result {
        let mut line = String::new();
        self.0.format_event(context, Writer::new(&mut line), event)?;
        writeln!(writer, "{}", escape(line.trim_end_matches('\n')))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_fields_and_spans_stay_on_one_line() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let builder = tracing_subscriber::fmt().with_ansi(false).without_time().with_target(false);
        let subscriber = builder.fmt_fields(EscapedFields).with_writer(file.reopen().unwrap()).finish();
        tracing::subscriber::with_default(subscriber, || {
            let id = "a\r\nb";
            tracing::error_span!("request", %id).in_scope(|| tracing::error!(value = %"\x1b[2J", "from {id}"));
        });
        let log = std::fs::read_to_string(file.path()).unwrap();
        assert_eq!(log, "ERROR request{id=a\\r\\nb}: from a\\r\\nb value=\\u001b[2J\n");
    }
}
