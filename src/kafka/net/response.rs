//! Encodes every response, and checks its error codes against `error_codes.rs`.
//!
//! A node sends a response with an unlisted code unchanged, and logs [`UNLISTED`] once per API,
//! version and code. The suites that run real processes search the logs for that text. Such a
//! response also fails a unit test or a simulation.

use super::error_codes::is_allowed;
use parking_lot::Mutex;
use rookery_protocol::codec::{EncodeError, Segments};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::{ApiKey, ResponseKind, response_frame};
use std::collections::BTreeSet;

const UNLISTED: &str = "response has an unlisted error code";

#[cfg(any(test, feature = "testing"))]
thread_local! {
    /// The last report on this thread. A simulation polls it.
    pub static UNLISTED_REPORT: std::cell::Cell<Option<String>> = const { std::cell::Cell::new(None) };
}

/// Returns the whole frame, with its length.
pub(crate) fn encode_response(body: &ResponseKind, version: i16, correlation_id: i32) -> Result<Segments, EncodeError> {
    let frame = response_frame(body, version, correlation_id)?;
    for &code in frame.error_codes() {
        if !ErrorCode::from_code(code).is_some_and(|code| is_allowed(body.key(), version, code)) {
            report(body.key(), version, code);
        }
    }
    Ok(frame)
}

#[cold]
fn report(api: ApiKey, version: i16, code: i16) {
    static LOGGED: Mutex<BTreeSet<(ApiKey, i16, i16)>> = Mutex::new(BTreeSet::new());
    let name = ErrorCode::from_code(code).map_or("unknown", ErrorCode::name);
    let message = format!("{UNLISTED}: {name} ({code}) in {} version {version}", api.name());
    if LOGGED.lock().insert((api, version, code)) {
        tracing::error!("{message}; this is a bug in Rookery, and the client may fail");
    }
    #[cfg(any(test, feature = "testing"))]
    UNLISTED_REPORT.set(Some(message.clone()));
    #[cfg(test)]
    panic!("{message}");
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_protocol::messages::{EndTxnResponse, SyncGroupResponse};

    fn report_of(body: impl Into<ResponseKind>, version: i16) -> Option<String> {
        let body = body.into();
        let encoded = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| encode_response(&body, version, 0)));
        let report = UNLISTED_REPORT.take();
        assert_eq!(encoded.is_err(), report.is_some());
        report
    }

    #[test]
    fn a_code_is_reported_unless_its_api_and_version_list_it() {
        let end = |error_code| EndTxnResponse { error_code, ..Default::default() };
        let fenced = ErrorCode::ProducerFenced.code();
        assert_eq!(report_of(end(fenced), 2), None);
        assert_eq!(report_of(end(fenced), 1), Some(format!("{UNLISTED}: PRODUCER_FENCED (90) in EndTxn version 1")));
        assert!(report_of(end(i16::MAX), 2).is_some());

        let error_code = ErrorCode::CoordinatorLoadInProgress.code();
        assert_eq!(report_of(end(error_code), 2), None);
        assert!(report_of(SyncGroupResponse { error_code, ..Default::default() }, 2).is_some());
    }

    #[test]
    fn the_suites_search_for_the_text_that_a_node_logs() {
        for file in ["tests/it/harness.rs", "tests/clients/run", "tests/faults/src/processes.rs"] {
            let source = std::fs::read_to_string(format!("{}/../../{file}", env!("CARGO_MANIFEST_DIR"))).unwrap();
            assert!(source.contains(UNLISTED), "{file}");
        }
    }
}
