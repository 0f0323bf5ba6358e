//! `ConsumerGroupRegularExpressionKey`.

use smol_str::SmolStr;

data! {
    versions 0..=0, flexible never;

    value ConsumerGroupRegularExpressionKey {
        group_id: SmolStr,
        regular_expression: SmolStr,
    }
}
