//! Checks that keep other web sites from using a visitor's browser against this server.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::HttpBody;
use axum::extract::{Request, State};
use axum::http::uri::Authority;
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};

pub const BODY_BYTES_MAX: usize = 8 << 10;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// With Trusted Types required and no policy, the browser refuses every assignment of a string as HTML.
const CONTENT_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'";

/// Limits a request's size and duration, and adds the security headers.
pub async fn limit_and_label(request: Request, next: Next) -> Response {
    let mut response = if request.body().size_hint().lower() > BODY_BYTES_MAX as u64 {
        (StatusCode::PAYLOAD_TOO_LARGE, "The request body is too large.\n").into_response()
    } else {
        let response = tokio::time::timeout(REQUEST_TIMEOUT, next.run(request)).await;
        response.unwrap_or_else(|_| StatusCode::REQUEST_TIMEOUT.into_response())
    };
    for (name, value) in [
        (header::CONTENT_SECURITY_POLICY, CONTENT_POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "same-origin"),
        (header::CACHE_CONTROL, "no-store"),
    ] {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

/// Checks Host and Origin on `routes`. `setting` names the option that extends `allowed_hosts`.
pub fn same_origin(routes: Router, allowed_hosts: &[String], setting: &'static str) -> Router {
    routes.route_layer(from_fn_with_state((Arc::from(allowed_hosts), setting), check))
}

async fn check(
    State((allowed, setting)): State<(Arc<[String]>, &'static str)>,
    request: Request,
    next: Next,
) -> Response {
    let headers = request.headers();
    let text = |name| headers.get(name).map(|value: &HeaderValue| value.to_str().unwrap_or(""));
    let host = text(header::HOST).unwrap_or_default();
    if !is_allowed_host(host, &allowed) {
        let why = format!("This host name is not allowed. Add it to {setting}.\n");
        return (StatusCode::FORBIDDEN, why).into_response();
    }
    // The scheme is not compared, because a proxy in front may terminate TLS.
    let is_own = |origin: &str| {
        origin.split_once("://").is_some_and(|(_, site)| site.eq_ignore_ascii_case(host))
    };
    if !text(header::ORIGIN).is_none_or(is_own) {
        return (StatusCode::FORBIDDEN, "Requests from other sites are refused.\n").into_response();
    }
    next.run(request).await
}

/// DNS rebinding needs a name in public DNS, so IP addresses and names without a dot always pass.
fn is_allowed_host(header: &str, allowed: &[String]) -> bool {
    let Ok(authority) = header.parse::<Authority>() else { return false };
    let host = authority.host().trim_end_matches('.').to_ascii_lowercase();
    let matches = |pattern: &String| match pattern.to_ascii_lowercase().as_str() {
        "*" => true,
        pattern if pattern.starts_with("*.") => host.ends_with(&pattern[1..]),
        pattern => pattern == host,
    };
    let is_ip = host.starts_with('[') || host.parse::<Ipv4Addr>().is_ok();
    !header.contains('@') && (is_ip || !host.contains('.') || allowed.iter().any(matches))
}

#[cfg(test)]
mod tests {
    use super::is_allowed_host;

    #[test]
    fn only_listed_domain_names_pass() {
        let allowed = ["DB.example".to_owned(), "*.svc.test".to_owned()];
        for host in ["localhost:1", "10.0.0.1", "[::1]:80", "db.example.:9", "a.b.svc.test"] {
            assert!(is_allowed_host(host, &allowed), "{host}");
        }
        for host in ["", "x.db.example", "asvc.test", "127.0.0.1.example", "a.example@localhost"] {
            assert!(!is_allowed_host(host, &allowed), "{host}");
        }
    }
}
