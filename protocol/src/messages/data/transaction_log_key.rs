//! `TransactionLogKey`.

use smol_str::SmolStr;

data! {
    versions 0..=0, flexible never;

    value TransactionLogKey {
        transactional_id: SmolStr,
    }
}
