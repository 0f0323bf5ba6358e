//! A blocking client for HTTP requests over a Kafka connection (`security/tunnel.rs`).

use super::{ClientError, ClientSecurity, Connection, Stream};
use rookery_security::tunnel::{TunnelRequest, TunnelResponse};
use std::sync::mpsc;
use std::time::Duration;

struct Call {
    request: TunnelRequest,
    timeout: Duration,
    response: mpsc::Sender<Result<TunnelResponse, ClientError>>,
}

/// One connection, which reopens on demand. It has its own thread, because a caller may be inside
/// a runtime.
#[derive(Clone)]
pub struct Tunnel(mpsc::Sender<Call>);

impl Tunnel {
    pub fn new(address: String, client_id: &'static str, security: ClientSecurity) -> std::io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let (sender, calls) = mpsc::channel();
        std::thread::spawn(move || {
            let mut idle: Option<Connection<Stream>> = None;
            for Call { request, timeout, response } in calls {
                let exchange = async {
                    // Lets the runtime notice a connection that was closed since the last call.
                    tokio::task::yield_now().await;
                    let mut connection = match idle.take_if(|connection| connection.is_reusable()) {
                        Some(connection) => connection,
                        None => Connection::connect(&address, client_id, &security, None, None).await?,
                    };
                    let response = connection.tunnel(&request).await?;
                    idle = Some(connection);
                    Ok(response)
                };
                let result = runtime.block_on(async { tokio::time::timeout(timeout, exchange).await });
                let late = |_| Err(ClientError::Interrupted(format!("{address} did not respond within {timeout:?}")));
                let _ = response.send(result.unwrap_or_else(late));
            }
        });
        Ok(Self(sender))
    }

    pub fn send(&self, request: TunnelRequest, timeout: Duration) -> Result<TunnelResponse, ClientError> {
        let (response, result) = mpsc::channel();
        let _ = self.0.send(Call { request, timeout, response });
        result.recv().map_err(|_| ClientError::Interrupted("the connection's thread has stopped".to_owned()))?
    }
}
