//! The HTTP transport of the S3 client: hyper and rustls, which the product has anyway, instead of reqwest.

use std::io;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use http_body_util::{BodyExt, StreamBody};
use hyper_rustls::{ConfigBuilderExt, HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::{Client, connect};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody,
    HttpResponse, HttpResponseBody, HttpService,
};
use object_store::{ClientConfigKey, ClientOptions};
use tokio::time::timeout;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest silence of a server.
const TIMEOUT: Duration = Duration::from_secs(20);
/// An upload gets a further second for each so many bytes.
const SLOWEST_BYTES_PER_SECOND: u64 = 100_000;

#[derive(Debug)]
pub struct Connector;

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let allows_http = options.get_config_value(&ClientConfigKey::AllowHttp);
        let allows_http = allows_http.is_some_and(|value| value == "true");
        let tls = match rustls::ClientConfig::builder().with_native_roots() {
            Ok(builder) => builder,
            Err(_) if allows_http => rustls::ClientConfig::builder()
                .with_root_certificates(rustls::RootCertStore::empty()),
            Err(error) => {
                let source = format!("{error}; set SSL_CERT_FILE to a CA bundle").into();
                return Err(object_store::Error::Generic { store: "S3", source });
            }
        };
        let mut tcp = connect::HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
        let https = HttpsConnectorBuilder::new().with_tls_config(tls.with_no_client_auth());
        let https = if allows_http { https.https_or_http() } else { https.https_only() };
        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(Duration::from_secs(15))
            .build(https.enable_http1().wrap_connector(tcp));
        Ok(HttpClient::new(Transport(client)))
    }
}

#[derive(Debug)]
struct Transport(Client<HttpsConnector<connect::HttpConnector>, HttpRequestBody>);

fn timed_out() -> HttpError {
    HttpError::new(HttpErrorKind::Timeout, io::Error::from(io::ErrorKind::TimedOut))
}

#[async_trait::async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let sending = request.body().content_length() as u64 / SLOWEST_BYTES_PER_SECOND;
        let response = timeout(TIMEOUT + Duration::from_secs(sending), self.0.request(request));
        let response = response.await.map_err(|_| timed_out())?.map_err(|error| {
            // Both kinds are retried. Every request of ours may be repeated.
            let kind =
                if error.is_connect() { HttpErrorKind::Connect } else { HttpErrorKind::Request };
            HttpError::new(kind, error)
        })?;
        if matches!(response.status().as_u16(), 301 | 302 | 303 | 307 | 308) {
            let header = |name| response.headers().get(name)?.to_str().ok();
            let remedy = match (header("x-amz-bucket-region"), header("location")) {
                (Some(region), _) => {
                    format!("the bucket is in {region}, so set AWS_REGION={region}")
                }
                (None, Some(url)) => format!("check AWS_REGION and AWS_ENDPOINT_URL against {url}"),
                (None, None) => "check AWS_REGION and AWS_ENDPOINT_URL".into(),
            };
            let why =
                format!("the store answers with a redirect ({}): {remedy}", response.status());
            return Err(HttpError::new(HttpErrorKind::Unknown, io::Error::other(why)));
        }
        Ok(response.map(|body| {
            let frames = stream::unfold(body, |mut body| async move {
                let frame = match timeout(TIMEOUT, body.frame()).await {
                    Ok(frame) => frame?.map_err(|e| HttpError::new(HttpErrorKind::Interrupted, e)),
                    Err(_) => Err(timed_out()),
                };
                Some((frame, body))
            });
            // The client polls an empty body again after its end.
            HttpResponseBody::new(StreamBody::new(frames.fuse()))
        }))
    }
}
