//! An HTTP client whose requests travel over a Kafka connection.

use rookery_client::tunnel::Tunnel;
use rookery_security::tunnel::TunnelRequest;
use std::io::{self, Read};
use std::time::Duration;
use ureq::http::{Request, Response};
use ureq::middleware::MiddlewareNext;
use ureq::{Agent, Body, SendBody};

/// Builds a client that sends every request through `tunnel`. It ignores the scheme and the host of
/// a URL.
pub fn agent(tunnel: Tunnel, timeout: Duration) -> Agent {
    let send = move |request: Request<SendBody>, _: MiddlewareNext| -> Result<Response<Body>, ureq::Error> {
        let target =
            format!("{} {}", request.method(), request.uri().path_and_query().map_or("/", |path| path.as_str()));
        let mut body = Vec::new();
        request.into_body().into_reader().read_to_end(&mut body)?;
        let response = tunnel.send(TunnelRequest { target, body: body.into() }, timeout).map_err(io::Error::other)?;
        Ok(Response::builder().status(response.status).body(Body::builder().data(response.body))?)
    };
    Agent::config_builder().middleware(send).build().into()
}
