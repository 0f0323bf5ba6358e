//! The request path: [`net`] has the Kafka listeners, and [`handlers`] has one file per Kafka API.
//! Both report to [`clients`] what each client does.
//!
//! In: connections of Kafka clients. Out: calls to the broker, the replicas and the coordinators,
//! and responses. This crate knows neither the HTTP API nor how a node is assembled.

pub mod clients;
pub mod handlers;
pub mod net;
