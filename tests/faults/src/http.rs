//! A minimal HTTP/1.0 client for the admin API: `GET`, `POST` and `DELETE`.

use crate::security::{self, Credentials};
use anyhow::{Context, Result};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// Returns the status and body. Fails after `timeout`, so that a hung node cannot block the test.
pub fn get(address: SocketAddr, path: &str, timeout: Duration) -> Result<(u16, String)> {
    request(address, &format!("GET {path} HTTP/1.0\r\n"), "", timeout)
}

/// Like [`get`], for a `POST` with a JSON body.
pub fn post(address: SocketAddr, path: &str, json: &str, timeout: Duration) -> Result<(u16, String)> {
    let length = json.len();
    let head = format!("POST {path} HTTP/1.0\r\ncontent-type: application/json\r\ncontent-length: {length}\r\n");
    request(address, &head, json, timeout)
}

/// Like [`get`], for a `DELETE`.
pub fn delete(address: SocketAddr, path: &str, timeout: Duration) -> Result<(u16, String)> {
    request(address, &format!("DELETE {path} HTTP/1.0\r\n"), "", timeout)
}

fn request(address: SocketAddr, head: &str, body: &str, timeout: Duration) -> Result<(u16, String)> {
    let stream = TcpStream::connect_timeout(&address, timeout)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.set_write_timeout(Some(timeout))?;
    stream.set_nodelay(true)?;
    let mut stream = security::wrap(stream)?;
    let login = security::credentials().map(Credentials::authorization).unwrap_or_default();
    stream.write_all(format!("{head}{login}host: {address}\r\nconnection: close\r\n\r\n{body}").as_bytes())?;
    let mut response = Vec::new();
    stream.read_to_end(&mut response)?;
    let response = String::from_utf8_lossy(&response);
    let (head, body) = response.split_once("\r\n\r\n").context("no HTTP response")?;
    let status = head.split(' ').nth(1).and_then(|s| s.parse().ok()).context("no HTTP status")?;
    Ok((status, body.to_owned()))
}
