//! `/metrics` and the probes of one process.
//!
//! Probes need no login and no particular Host, because kubelets and load balancers send neither. They reveal one word.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router};
use base64::prelude::{BASE64_STANDARD, Engine};

use crate::metrics::Metrics;
use crate::serve::{self, Pool};
use crate::{Listen, Peer, console, guard};

const TIMEOUT: Duration = Duration::from_secs(5);

/// A question that is answered with 200 or 503.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Probe {
    /// `/readyz`
    Ready,
    /// `/master`
    Master,
    /// `/replica`
    Replica,
}

/// HTTP Basic credentials.
#[derive(Clone, PartialEq, Eq)]
pub struct Login {
    /// An ACL user; `default` if the request names none.
    pub user: Vec<u8>,
    /// The user's password.
    pub password: Vec<u8>,
}

/// Why a request is refused.
#[derive(Debug)]
pub enum Denial {
    /// 401: the login is missing or wrong.
    Login,
    /// 403
    Forbidden(String),
    /// 503
    Unavailable(String),
}

/// The process behind the endpoint. Its methods run on pool threads and may block.
pub trait Source: Send + Sync {
    /// The error is shown to anyone who asks.
    fn probe(&self, probe: Probe) -> Result<(), String>;

    /// Decides whether a request may read the metrics.
    fn authorize(&self, peer: Peer, login: Option<&Login>) -> Result<(), Denial>;

    /// Adds the current samples. They name only keys that `user`, whose login was authorized, may read.
    fn metrics(&self, user: &[u8], out: &mut Metrics);

    /// What `/readyz` would answer, if this kind of process exports that.
    fn is_ready(&self) -> Option<bool> {
        None
    }
}

struct Endpoint {
    source: Arc<dyn Source>,
    probes: Pool,
    /// A scrape can wait for a script that holds a stripe.
    scrapes: Pool,
}

/// Binds the sockets and serves them on a new thread.
pub fn start(listen: Listen, source: Arc<dyn Source>) -> Result<(), String> {
    start_with_console(listen, source, None)
}

/// The same, with the console on the other paths.
pub fn start_with_console(
    listen: Listen,
    source: Arc<dyn Source>,
    console: Option<console::Target>,
) -> Result<(), String> {
    // The server uses real threads and sockets, which would break a simulation's replay.
    if os::process::is_simulated() {
        return Ok(());
    }
    let (probes, scrapes) = (Pool::new(4, TIMEOUT), Pool::new(16, TIMEOUT));
    let endpoint = Arc::new(Endpoint { source, probes, scrapes });
    let routes = Router::new().route("/metrics", get(metrics)).with_state(Arc::clone(&endpoint));
    let routes = routes.merge(console.map(console::routes).unwrap_or_default());
    let alive = || async { "ok\n" };
    let mut routes = guard::same_origin(routes, &listen.allowed_hosts, "http-allowed-hosts")
        .route("/healthz", get(alive).options(alive));
    for (path, kind) in
        [("/readyz", Probe::Ready), ("/master", Probe::Master), ("/replica", Probe::Replica)]
    {
        let endpoint = Arc::clone(&endpoint);
        let handler = move || probe(endpoint, kind);
        // OPTIONS is HAProxy's default method.
        routes = routes.route(path, get(handler.clone()).options(handler));
    }
    let unknown = "The paths are /metrics, /healthz, /readyz, /master and /replica.\n";
    serve::spawn(listen, routes.fallback((StatusCode::NOT_FOUND, unknown))).map(drop)
}

/// Checks on a new connection to a node that `login` may run INFO there.
pub fn check_login(client: &mut net::Client, login: Option<&Login>) -> Result<(), Denial> {
    let mut call = |words: &[&[u8]]| match client.call(words) {
        Ok(reply) if reply.is_error("NOAUTH") || reply.is_error("WRONGPASS") => Err(Denial::Login),
        Ok(reply) if reply.is_error("NOPERM") => Err(Denial::no_info_permission()),
        Ok(resp::Value::Error(_)) | Err(_) => {
            Err(Denial::Unavailable("No node could check the login.".into()))
        }
        Ok(_) => Ok(()),
    };
    if let Some(login) = login {
        call(&[b"AUTH", &login.user, &login.password])?;
    }
    call(&[b"INFO", b"cluster"])
}

async fn probe(endpoint: Arc<Endpoint>, probe: Probe) -> Result<&'static str, Denial> {
    let source = Arc::clone(&endpoint.source);
    let verdict = endpoint.probes.run(move || source.probe(probe)).await;
    verdict.unwrap_or_else(|| Err("timeout".into())).map_err(Denial::Unavailable)?;
    Ok("ok\n")
}

async fn metrics(
    State(endpoint): State<Arc<Endpoint>>,
    Extension(peer): Extension<Peer>,
    headers: HeaderMap,
) -> Result<Response, Denial> {
    let login = headers.get(header::AUTHORIZATION).map(|value| Login::parse(value.as_bytes()));
    let login = login.map(|login| login.ok_or(Denial::Login)).transpose()?;
    let source = Arc::clone(&endpoint.source);
    let scrape = endpoint.scrapes.run(move || {
        source.authorize(peer, login.as_ref())?;
        let mut metrics = Metrics::default();
        source.metrics(login.as_ref().map_or(b"default", |login| &login.user), &mut metrics);
        if let Some(is_ready) = source.is_ready() {
            metrics.flag("redoubt_ready", "Whether /readyz succeeds.", &[], is_ready);
        }
        Ok(metrics.finish())
    });
    let text = scrape.await.unwrap_or_else(|| Err(Denial::Unavailable("timeout".into())))?;
    Ok(([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text).into_response())
}

impl Login {
    /// Reads the value of an Authorization header.
    pub fn parse(header: &[u8]) -> Option<Login> {
        let (scheme, encoded) = header.split_at_checked(6)?;
        let encoded = scheme.eq_ignore_ascii_case(b"basic ").then_some(encoded.trim_ascii())?;
        let decoded = BASE64_STANDARD.decode(encoded).ok()?;
        let colon = decoded.iter().position(|&byte| byte == b':')?;
        let user = if colon == 0 { b"default" } else { &decoded[..colon] };
        Some(Login { user: user.to_vec(), password: decoded[colon + 1..].to_vec() })
    }
}

impl Denial {
    /// `tls-auth-clients yes` applies to the request, and it came without a certificate.
    pub fn no_certificate() -> Denial {
        let why = "This server requires a client certificate (tls-auth-clients, http-tls).";
        Denial::Forbidden(why.into())
    }

    /// The user is known but may not run INFO.
    pub fn no_info_permission() -> Denial {
        Denial::Forbidden("This user needs the ACL permission +info.".into())
    }
}

impl IntoResponse for Denial {
    fn into_response(self) -> Response {
        match self {
            Denial::Login => (
                StatusCode::UNAUTHORIZED,
                [(header::WWW_AUTHENTICATE, "Basic realm=\"redoubt\", charset=\"UTF-8\"")],
                "Log in as an ACL user, with HTTP Basic authentication.\n",
            )
                .into_response(),
            Denial::Forbidden(why) => (StatusCode::FORBIDDEN, why + "\n").into_response(),
            Denial::Unavailable(why) => {
                (StatusCode::SERVICE_UNAVAILABLE, why + "\n").into_response()
            }
        }
    }
}
