//! ACLs on the Kafka listeners: the matrix of all APIs, and what takes several requests to show.

/// A message whose other fields have their defaults.
macro_rules! message {
    ($($path:ident)::+ { $($field:ident $(: $value:expr)?),* $(,)? }) => {{
        #[allow(clippy::needless_update)]
        let message = rookery_protocol::messages::$($path)::+ { $($field $(: $value)?,)* ..Default::default() };
        message
    }};
}

mod broker;
mod cluster_cases;
mod enforcement;
mod group_cases;
mod marks;
mod matrix;
mod memberships;
mod requests;
mod schemas;
mod summary;
mod topic_cases;
mod transaction_cases;
