//! An HTTP/1.1 server on a thread of its own, with TLS and limits on connections, size and time.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use axum::Router;
use axum::extract::{DefaultBodyLimit, Request};
use hyper::body::Incoming;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use runtime::Instance;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::guard;

/// Open connections. One more closes the oldest, so that idle connections cannot lock out a liveness probe.
pub const CONNECTIONS_MAX: usize = 64;
const HEAD_BYTES_MAX: usize = 16 << 10;
/// For a TLS handshake, for a request's headers, and between requests.
const IDLE_TIMEOUT: Duration = Duration::from_secs(20);

/// Returns the TLS settings in force. It is called for each connection, so certificates can be rotated.
pub type TlsSource = Arc<dyn Fn() -> Option<tls::ServerSettings> + Send + Sync>;

/// Where and how to listen.
pub struct Listen {
    /// Addresses as in the `bind` directive: `*` and `::*` mean all, and a `-` prefix makes one optional.
    pub bind: Vec<String>,
    /// The TCP port.
    pub port: u16,
    /// Domain names accepted in the Host header: `name`, `*.suffix` or `*`.
    pub allowed_hosts: Vec<String>,
    /// Serves HTTPS instead of HTTP.
    pub tls: Option<TlsSource>,
}

/// The other end of a connection.
#[derive(Clone, Copy, Debug)]
pub struct Peer {
    /// Its address.
    pub addr: SocketAddr,
    /// It presented a valid client certificate.
    pub has_certificate: bool,
}

impl Peer {
    /// Whether it connects from a loopback address.
    pub fn is_local(&self) -> bool {
        self.addr.ip().to_canonical().is_loopback()
    }
}

/// Binds the sockets and serves `routes` until the caller's instance ends. Returns the first address.
pub(crate) fn spawn(listen: Listen, routes: Router) -> Result<SocketAddr, String> {
    let failed = |error: io::Error| format!("Could not start the HTTP server: {error}");
    let (stop, stopped) = tokio::sync::oneshot::channel();
    // A tool such as the console has no instance, and serves until the process exits.
    let instance = Instance::try_current().unwrap_or_else(|| Instance::new(""));
    instance.on_end(move || _ = stop.send(()));
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_all().thread_name("http-pool").on_thread_start(move || instance.enter());
    let executor = builder.build().map_err(failed)?;

    let (port, options) = (listen.port, runtime::listen::Options { backlog: 128, mark: 0 });
    let sockets = runtime::listen::open(&listen.bind, port, options).map_err(|error| {
        format!("Could not listen for HTTP on {}:{port}: {}", error.host, error.cause)
    })?;
    let context = executor.enter();
    let listeners =
        sockets.into_iter().map(|(socket, _)| TcpListener::from_std(socket.into_std()?));
    let listeners = listeners.collect::<io::Result<Vec<_>>>().map_err(failed)?;
    drop(context);
    let first = listeners.first().ok_or("Could not listen for HTTP: no address is available")?;
    let addr = first.local_addr().map_err(failed)?;
    let routes = routes
        .layer(DefaultBodyLimit::max(guard::BODY_BYTES_MAX))
        .layer(axum::middleware::from_fn(guard::limit_and_label));
    executor.spawn(accept(listeners, listen.tls, routes));
    runtime::spawn("http", move || {
        _ = executor.block_on(stopped);
        executor.shutdown_background();
    })?;
    Ok(addr)
}

async fn accept(mut listeners: Vec<TcpListener>, tls: Option<TlsSource>, routes: Router) {
    let mut open = VecDeque::<JoinHandle<()>>::new();
    loop {
        listeners.rotate_left(1);
        let next = std::future::poll_fn(|cx| {
            let mut polls = listeners.iter().map(|listener| listener.poll_accept(cx));
            polls.find(Poll::is_ready).unwrap_or(Poll::Pending)
        });
        let Ok((stream, addr)) = next.await else {
            // Usually the process is out of descriptors.
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        open.retain(|task| !task.is_finished());
        if open.len() >= CONNECTIONS_MAX
            && let Some(oldest) = open.pop_front()
        {
            oldest.abort();
            let _ = oldest.await;
        }
        open.push_back(tokio::spawn(connection(stream, addr, tls.clone(), routes.clone())));
    }
}

async fn connection(stream: TcpStream, addr: SocketAddr, tls: Option<TlsSource>, routes: Router) {
    let _ = stream.set_nodelay(true);
    let Some(tls) = tls else {
        return requests(stream, Peer { addr, has_certificate: false }, routes).await;
    };
    let Some(settings) = tls() else { return };
    let handshake = tokio_rustls::TlsAcceptor::from(settings.rustls_config()).accept(stream);
    if let Ok(Ok(stream)) = timeout(IDLE_TIMEOUT, handshake).await {
        let has_certificate = stream.get_ref().1.peer_certificates().is_some();
        requests(stream, Peer { addr, has_certificate }, routes).await;
    }
}

async fn requests(stream: impl AsyncRead + AsyncWrite + Unpin, peer: Peer, routes: Router) {
    let routes = TowerToHyperService::new(routes);
    let service = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(peer);
        routes.call(request)
    });
    // hyper has already answered a malformed request, and a broken connection concerns only its client.
    let _ = hyper::server::conn::http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(IDLE_TIMEOUT)
        .max_buf_size(HEAD_BYTES_MAX)
        .half_close(true)
        .serve_connection(TokioIo::new(stream), service)
        .await;
}

/// Runs blocking work on a bounded number of threads, so that one kind of request cannot starve another.
pub(crate) struct Pool {
    threads: Arc<Semaphore>,
    timeout: Duration,
}

impl Pool {
    pub fn new(threads: usize, timeout: Duration) -> Pool {
        Pool { threads: Arc::new(Semaphore::new(threads)), timeout }
    }

    /// `None` after the timeout. Work that has begun keeps its thread until it ends.
    pub async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let result = async {
            let permit = Arc::clone(&self.threads).acquire_owned().await.ok()?;
            let task = tokio::task::spawn_blocking(move || (work(), permit).0);
            task.await.ok()
        };
        timeout(self.timeout, result).await.ok()?
    }
}
