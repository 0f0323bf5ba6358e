//! A proxy between a mirror and its source.

use super::*;
use bytes::Bytes;
use rookery_protocol::messages::header::{RequestHeader, read_response, response_frame};
use rookery_protocol::messages::{ApiKey, DescribeConfigsRequest, FetchResponse, ListGroupsResponse};
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

/// Sees each request frame first. If it returns false, the proxy closes the connection instead.
type Admit = Arc<dyn Fn(&Bytes) -> bool + Send + Sync>;
type EditFetch = Arc<dyn Fn(&mut FetchResponse) + Send + Sync>;
/// Gets a request's header and the response's frame, and returns the frame to send.
type Edit = Arc<dyn Fn(&RequestHeader, Bytes) -> Bytes + Send + Sync>;

/// A source, a target, and the address of the proxy between them, which edits each fetch response.
pub fn proxied_pair(edit: EditFetch) -> (Cluster, Cluster, String) {
    let edit_fetch = move |header: &RequestHeader, frame: Bytes| {
        if header.api_key != ApiKey::Fetch as i16 {
            return frame;
        }
        let (_, mut response) = read_response::<FetchRequest>(frame.slice(4..), header.api_version).unwrap();
        edit(&mut response);
        response_frame(&response.into(), header.api_version, header.correlation_id).unwrap().into_bytes()
    };
    start_pair(Arc::new(|_| true), Arc::new(edit_fetch), &[])
}

/// Like [`proxied_pair`], with a source that lists no groups while `is_starting`, as Kafka may.
pub fn unlisting_pair(is_starting: Arc<AtomicBool>) -> (Cluster, Cluster, String) {
    let edit = move |header: &RequestHeader, frame: Bytes| {
        if header.api_key != ApiKey::ListGroups as i16 || !is_starting.load(Ordering::SeqCst) {
            return frame;
        }
        response_frame(&ListGroupsResponse::default().into(), header.api_version, header.correlation_id)
            .unwrap()
            .into_bytes()
    };
    start_pair(Arc::new(|_| true), Arc::new(edit), &[])
}

/// Like [`proxied_pair`], with a source that has these settings and, as Kafka, no `read.only`.
pub fn kafka_like_pair(settings: &[&str]) -> (Cluster, Cluster, String) {
    let edit = |header: &RequestHeader, frame: Bytes| {
        if header.api_key != ApiKey::DescribeConfigs as i16 {
            return frame;
        }
        let (_, mut response) = read_response::<DescribeConfigsRequest>(frame.slice(4..), header.api_version).unwrap();
        response.results.iter_mut().for_each(|result| result.configs.retain(|config| config.name != "read.only"));
        response_frame(&response.into(), header.api_version, header.correlation_id).unwrap().into_bytes()
    };
    start_pair(Arc::new(|_| true), Arc::new(edit), settings)
}

/// Like [`proxied_pair`], with a proxy that filters requests.
pub fn filtered_pair(admit: Admit) -> (Cluster, Cluster, String) {
    start_pair(admit, Arc::new(|_, frame| frame), &[])
}

fn start_pair(admit: Admit, edit: Edit, of_source: &[&str]) -> (Cluster, Cluster, String) {
    let [mut source, mut target] = planned_pair();
    let port = source.nodes[0].kafka;
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let proxy = listener.local_addr().unwrap().to_string();
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let Ok(server) = TcpStream::connect(("127.0.0.1", port)) else { continue };
            let admit = admit.clone();
            let edit = edit.clone();
            thread::spawn(move || forward(client, server, &admit, &edit));
        }
    });
    let advertised = format!("--set=advertised.listeners=PLAINTEXT://{proxy}");
    launch(&mut source, 0, &target.bootstrap(), &[of_source, &[&advertised]].concat());
    launch(&mut target, 0, &proxy, &[]);
    source.wait_ready(0);
    target.wait_ready(0);
    (source, target, proxy)
}

/// Reads one frame, including its length prefix.
pub fn read_frame(stream: &mut TcpStream) -> io::Result<Bytes> {
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let mut body = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut body)?;
    Ok([&length[..], &body[..]].concat().into())
}

fn forward(mut client: TcpStream, mut server: TcpStream, admit: &Admit, edit: &Edit) -> io::Result<()> {
    loop {
        let request = read_frame(&mut client)?;
        if !admit(&request) {
            return Ok(());
        }
        server.write_all(&request)?;
        let frame = edit(&RequestHeader::peek(&request[4..]).unwrap(), read_frame(&mut server)?);
        client.write_all(&frame)?;
    }
}
