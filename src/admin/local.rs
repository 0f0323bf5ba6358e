//! [`LocalAdmin`]: applies the resources that the files of `apply.files` declare, such as topics,
//! from inside a node.
//!
//! It acts as the node itself, so it needs no credentials, and works without an HTTP listener.

use crate::access::{Identity, tunnel};
use crate::bounds::Bounds;
use crate::caller::{Caller, Callers};
use crate::v3::Steps;
use crate::{AdminConfig, NodeActions, NodeServices, NodeView, Problem, router_with};
use axum::Router;
use axum::http::StatusCode;
use rookery_api::{ChangePreviews, PreviewRequest};
use rookery_client::ClientError;
use rookery_client::envelope::Origin;
use rookery_client::retry::Retries;
use rookery_declare::{Admin, Error, Method, Startup};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::Request;
use rookery_raft::ids::NodeId;
use rookery_raft::image::MetadataImage;
use rookery_security::tunnel::{KafkaLogin, Reach, TunnelRequest};
use serde_json::{Value, json};
use std::sync::Arc;

/// Stands for the route and the listener in the audit log.
const NAME: &str = "apply.files";

pub struct LocalAdmin {
    caller: Caller,
    queues: Steps,
    app: Router,
}

impl LocalAdmin {
    pub fn new(
        config: AdminConfig,
        view: Arc<dyn NodeView>,
        actions: Arc<dyn NodeActions>,
        services: NodeServices,
    ) -> Self {
        let topic_configs = services.topic_configs.clone();
        let callers = Arc::new(Callers::new(config.node_id, view, actions, Some(services)));
        let caller = callers.caller(Identity::of_node(NAME), NAME);
        Self {
            queues: Steps::new(&caller),
            caller,
            app: router_with(config, Bounds::default(), callers, topic_configs),
        }
    }

    /// The metadata that is committed now.
    pub async fn current_image(&self) -> Result<Arc<MetadataImage>, Error> {
        let caught_up = self.caller.kafka().catch_up().await;
        caught_up.map_err(|source| Error::Request { what: "read the current metadata".to_owned(), source })?;
        Ok(self.caller.image())
    }

    /// [`Startup::apply`], which logs each change.
    pub async fn apply(&mut self, startup: &mut Startup) -> Result<(), Error> {
        let image = self.current_image().await?;
        startup.apply(self, &image, |change| tracing::info!(change = change.to_string(), "applied at the start")).await
    }
}

fn client_error(status: u16, kafka_code: Option<i16>, detail: &str) -> ClientError {
    let code = if status == StatusCode::NOT_FOUND { Some(ErrorCode::ResourceNotFound.code()) } else { kafka_code };
    match code {
        Some(code) => ClientError::Refused { code, message: Some(detail.into()) },
        None if status >= StatusCode::INTERNAL_SERVER_ERROR.as_u16() => ClientError::Interrupted(detail.to_owned()),
        None => ClientError::Invalid(detail.to_owned()),
    }
}

impl Admin for LocalAdmin {
    type Queues = Steps;

    async fn send<R: Request>(&mut self, broker: Option<i32>, request: &R) -> Result<R::Response, ClientError> {
        self.caller.kafka().send_once(broker.map_or(self.caller.node_id(), NodeId), request, i16::MAX).await
    }

    async fn http(&mut self, method: Method, path: &str) -> Result<Value, ClientError> {
        let (method, body) = match method {
            Method::Get => ("GET", String::new()),
            Method::Post(body) => ("POST", body.to_string()),
            Method::Put(body) => ("PUT", body.to_string()),
            Method::Delete => ("DELETE", String::new()),
        };
        let request = TunnelRequest { target: format!("{method} {path}"), body: body.into() };
        let Origin { principal, address, listener } = self.caller.origin();
        let login = KafkaLogin { principal, address, listener, reach: Reach::Everything };
        let response = tunnel::run(self.app.clone(), login, request).await;
        let body: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        if StatusCode::from_u16(response.status).is_ok_and(|status| status.is_success()) {
            return Ok(body);
        }
        Err(client_error(response.status, None, body["message"].as_str().unwrap_or("the HTTP API has failed")))
    }

    async fn preview(&mut self, request: &PreviewRequest) -> Result<ChangePreviews, ClientError> {
        let response = self.http(Method::Post(json!(request)), "/admin/v1/previews").await?;
        serde_json::from_value(response).map_err(|error| ClientError::Invalid(error.to_string()))
    }

    fn queues(&mut self) -> &mut Steps {
        &mut self.queues
    }

    fn queue_error(problem: Problem) -> ClientError {
        client_error(problem.status, problem.kafka_error_code, &problem.detail)
    }

    fn retries(&self) -> Retries {
        self.caller.kafka().retries()
    }

    fn progress(&mut self, activity: &'static str, done: usize, total: usize) {
        tracing::debug!(done, total, activity);
    }
}
