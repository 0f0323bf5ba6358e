//! `ConsumerGroupRegularExpressionValue`.

use smol_str::SmolStr;

data! {
    versions 0..=0, flexible 0;

    value ConsumerGroupRegularExpressionValue {
        topics: Vec<SmolStr>,
        version: i64,
        timestamp: i64,
    }
}
