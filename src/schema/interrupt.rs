//! Ends a parse or a comparison early, at the caller's request.
//!
//! The condition belongs to the thread, as its CPU time does. Interrupted work may return anything,
//! because [`interruptible`] discards the result. A call into a library runs to its end: reading
//! one text, linking one Protobuf file, and compiling or matching one pattern.

use std::cell::RefCell;

struct Interrupt {
    should_stop: Box<dyn FnMut() -> bool>,
    has_stopped: bool,
}

thread_local! {
    static CURRENT: RefCell<Option<Interrupt>> = const { RefCell::new(None) };
}

/// Restores the previous condition, also after a panic.
struct Restore(Option<Interrupt>);

impl Drop for Restore {
    fn drop(&mut self) {
        CURRENT.set(self.0.take());
    }
}

/// Runs `work`, which polls `should_stop`. `None` if that has ended `work`, which must therefore
/// not store its results.
pub fn interruptible<T>(should_stop: impl FnMut() -> bool + 'static, work: impl FnOnce() -> T) -> Option<T> {
    let _restore = Restore(CURRENT.replace(Some(Interrupt { should_stop: Box::new(should_stop), has_stopped: false })));
    let result = work();
    CURRENT.take().is_some_and(|interrupt| !interrupt.has_stopped).then_some(result)
}

/// Whether the current work must stop. Always false outside [`interruptible`].
pub(crate) fn is_due() -> bool {
    CURRENT.with_borrow_mut(|current| {
        let Some(interrupt) = current else { return false };
        interrupt.has_stopped = interrupt.has_stopped || (interrupt.should_stop)();
        interrupt.has_stopped
    })
}

pub(crate) fn check() -> Result<(), String> {
    if is_due() { Err("the parse was interrupted".to_owned()) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Format, Policy, Schema, Strictness};

    /// Interrupts `work` at each of its checks in turn, and then lets it finish.
    fn after_interruptions<T>(work: impl Fn() -> T) -> T {
        let attempt = |checks: usize| {
            let mut left = 0..checks;
            interruptible(move || left.next().is_none(), &work)
        };
        assert!(attempt(0).is_none());
        assert!(!is_due());
        (1..1000).find_map(attempt).unwrap()
    }

    #[test]
    fn interrupted_work_has_no_result() {
        for (format, text, other_type) in [
            (Format::Avro, r#"{"type":"record","name":"R","fields":[{"name":"a","type":"string"}]}"#, "int"),
            (Format::Protobuf, "message M { optional string a = 1; }", "int32"),
            (Format::Json, r#"{"patternProperties":{"^a":{"type":"string"}}}"#, "integer"),
        ] {
            let parse = |text: &str| after_interruptions(|| Schema::parse(format, text, &[], Strictness::New)).unwrap();
            let reader = parse(text);
            let writer = parse(&text.replace("string", other_type));
            let compare = || reader.check_reads(&writer, Policy::Strict);
            assert!(!compare().is_empty());
            assert_eq!(after_interruptions(compare), compare());
        }
    }
}
