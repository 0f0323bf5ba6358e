//! The request path: [`net`] has the Kafka listeners, and [`handlers`] has one file per Kafka API.
//!
//! In: connections of Kafka clients. Out: calls to the broker, the replicas and the coordinators,
//! and responses. This crate knows neither the HTTP API nor how a node is assembled.

pub mod handlers;
pub mod net;
