//! The encrypted stream, tuned for few system calls.
//!
//! rustls reads as little as 4 KiB at a time, so a busy socket is read ahead into a larger buffer.
//! A connection holds that buffer only while it has unread bytes, and the process has a fixed
//! number of them. Vectored writes are packed into full records and sent together.

use bytes::{Buf, BytesMut};
use futures_util::task::AtomicWaker;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ServerConfig};
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio_rustls::{TlsAcceptor, TlsConnector};

const READ_AHEAD_BYTES: usize = 96 << 10;
/// A connection that finds none free reads directly.
static READ_AHEAD_BUFFERS: Semaphore = Semaphore::const_new(64);
/// Bytes that are encrypted before they are written.
const WRITE_BYTES_MAX: usize = 128 << 10;

/// A TLS connection after its handshake. Written bytes may stay buffered until it is flushed.
#[derive(Debug)]
pub struct TlsStream(Box<tokio_rustls::TlsStream<Socket>>);

impl TlsStream {
    pub(super) async fn accept(config: Arc<ServerConfig>, tcp: TcpStream) -> io::Result<Self> {
        // Boxed, so that the tasks of plaintext connections do not reserve space for a handshake.
        let mut stream = Box::pin(TlsAcceptor::from(config).accept(Socket::new(tcp))).await?;
        stream.get_mut().1.set_buffer_limit(Some(WRITE_BYTES_MAX));
        Ok(Self(Box::new(stream.into())))
    }

    pub(super) async fn connect(
        config: Arc<ClientConfig>,
        name: ServerName<'static>,
        tcp: TcpStream,
    ) -> io::Result<Self> {
        let mut stream = Box::pin(TlsConnector::from(config).connect(name, Socket::new(tcp))).await?;
        stream.get_mut().1.set_buffer_limit(Some(WRITE_BYTES_MAX));
        Ok(Self(Box::new(stream.into())))
    }

    /// A handle that lives as long as the stream.
    pub(super) fn closer(&mut self) -> Weak<Closer> {
        Arc::downgrade(self.0.get_mut().0.closer.get_or_insert_default())
    }

    fn check_open(&self, half: Half, cx: &Context<'_>) -> io::Result<()> {
        self.0.get_ref().0.check_open(half, cx)
    }

    /// A value that only the two ends of this connection share (RFC 9266).
    pub fn channel_binding(&self) -> io::Result<[u8; 32]> {
        const LABEL: &[u8] = b"EXPORTER-Channel-Binding";
        let exported = match &*self.0 {
            tokio_rustls::TlsStream::Client(stream) => stream.get_ref().1.export_keying_material([0; 32], LABEL, None),
            tokio_rustls::TlsStream::Server(stream) => stream.get_ref().1.export_keying_material([0; 32], LABEL, None),
        };
        exported.map_err(io::Error::other)
    }
}

impl AsyncRead for TlsStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, out: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.check_open(Half::Read, cx)?;
        // Many clients close without `close_notify`. The length of each message reveals truncation.
        match ready!(Pin::new(&mut self.0).poll_read(cx, out)) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Poll::Ready(Ok(())),
            result => Poll::Ready(result),
        }
    }
}

enum Half {
    Read,
    Write,
}

/// Makes every further read and write of a stream fail, and wakes those that wait.
#[derive(Debug, Default)]
pub(super) struct Closer {
    is_closed: AtomicBool,
    /// By [`Half`], because the halves of a stream are polled with different wakers.
    wakers: [AtomicWaker; 2],
}

impl Closer {
    pub fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
        self.wakers.iter().for_each(AtomicWaker::wake);
    }
}

#[derive(Debug)]
struct Socket {
    closer: Option<Arc<Closer>>,
    tcp: TcpStream,
    /// Whether the last read filled its buffer, so that more bytes are probably waiting.
    is_busy: bool,
    ahead: Option<(BytesMut, SemaphorePermit<'static>)>,
}

impl Socket {
    fn new(tcp: TcpStream) -> Self {
        Self { tcp, is_busy: false, ahead: None, closer: None }
    }

    fn check_open(&self, half: Half, cx: &Context<'_>) -> io::Result<()> {
        let Some(closer) = &self.closer else { return Ok(()) };
        closer.wakers[half as usize].register(cx.waker());
        match closer.is_closed.load(Ordering::Acquire) {
            true => Err(io::ErrorKind::ConnectionAborted.into()),
            false => Ok(()),
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, out: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.ahead.is_none()
            && this.is_busy
            && let Ok(permit) = READ_AHEAD_BUFFERS.try_acquire()
        {
            let mut buffer = BytesMut::with_capacity(READ_AHEAD_BYTES);
            this.is_busy = ready!(pin!(this.tcp.read_buf(&mut buffer)).poll(cx))? == READ_AHEAD_BYTES;
            this.ahead = Some((buffer, permit));
        }
        if let Some((buffer, _)) = &mut this.ahead {
            let length = buffer.len().min(out.remaining());
            out.put_slice(&buffer[..length]);
            buffer.advance(length);
            if buffer.is_empty() {
                this.ahead = None;
            }
        } else {
            ready!(Pin::new(&mut this.tcp).poll_read(cx, out))?;
            this.is_busy = out.remaining() == 0;
        }
        Poll::Ready(Ok(()))
    }
}

macro_rules! forward_writes {
    ($wrapper:ty, $field:tt) => {
        impl AsyncWrite for $wrapper {
            fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
                self.check_open(Half::Write, cx)?;
                Pin::new(&mut self.$field).poll_write(cx, bytes)
            }

            fn poll_write_vectored(
                mut self: Pin<&mut Self>,
                cx: &mut Context<'_>,
                slices: &[IoSlice<'_>],
            ) -> Poll<io::Result<usize>> {
                self.check_open(Half::Write, cx)?;
                Pin::new(&mut self.$field).poll_write_vectored(cx, slices)
            }

            fn is_write_vectored(&self) -> bool {
                true
            }

            fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
                Pin::new(&mut self.$field).poll_flush(cx)
            }

            fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
                Pin::new(&mut self.$field).poll_shutdown(cx)
            }
        }
    };
}

forward_writes!(TlsStream, 0);
forward_writes!(Socket, tcp);
