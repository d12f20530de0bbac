//! Credentials from `AWS_CONTAINER_CREDENTIALS_FULL_URI` without a token file. The S3 client would ignore that URI and
//! use the instance's role.

use std::sync::Arc;

use anyhow::{Result, anyhow, ensure};
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Setting, AwsCredential};
use object_store::client::{HttpClient, HttpConnector, HttpRequest, HttpRequestBody};
use object_store::{ClientOptions, CredentialProvider};
use serde::Deserialize;
use tokio::sync::Mutex;

use crate::time;

/// Credentials are renewed this long before they expire.
const MARGIN_MS: i64 = 300_000;

#[derive(Debug)]
pub struct Container {
    uri: String,
    client: HttpClient,
    /// With their expiry time.
    cached: Mutex<Option<(Arc<AwsCredential>, i64)>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Reply {
    access_key_id: String,
    secret_access_key: String,
    token: Option<String>,
    expiration: Option<String>,
}

impl Container {
    /// `None` if the variables name no such URI, or a source that takes precedence.
    pub fn from_settings(builder: &AmazonS3Builder) -> Result<Option<Container>> {
        let has = |setting| builder.get_config_value(&setting).is_some();
        let has_other = has(Setting::AccessKeyId)
            || has(Setting::SecretAccessKey)
            || (has(Setting::WebIdentityTokenFile) && has(Setting::RoleArn))
            || has(Setting::ContainerCredentialsRelativeUri)
            || has(Setting::ContainerAuthorizationTokenFile);
        let uri = builder.get_config_value(&Setting::ContainerCredentialsFullUri);
        let Some(uri) = uri.filter(|_| !has_other) else { return Ok(None) };
        let client = super::http::Connector.connect(&ClientOptions::new().with_allow_http(true))?;
        Ok(Some(Container { uri, client, cached: Mutex::default() }))
    }

    async fn fetch(&self) -> Result<(Arc<AwsCredential>, i64)> {
        let mut request = HttpRequest::new(HttpRequestBody::empty());
        *request.uri_mut() = self.uri.parse()?;
        if let Ok(token) = std::env::var("AWS_CONTAINER_AUTHORIZATION_TOKEN") {
            request.headers_mut().insert("authorization", token.parse()?);
        }
        let response = self.client.execute(request).await?;
        ensure!(response.status().is_success(), "it answers {}", response.status());
        // The parser's error could quote a secret.
        let reply: Reply = serde_json::from_slice(&response.into_body().bytes().await?)
            .map_err(|_| anyhow!("its answer holds no credentials"))?;
        let expiry = reply.expiration.map(|text| text.parse::<jiff::Timestamp>()).transpose()?;
        let credential = AwsCredential {
            key_id: reply.access_key_id,
            secret_key: reply.secret_access_key,
            token: reply.token,
        };
        Ok((
            Arc::new(credential),
            expiry.map_or(time::now() + 2 * MARGIN_MS, |at| at.as_millisecond()),
        ))
    }
}

#[async_trait::async_trait]
impl CredentialProvider for Container {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let mut cached = self.cached.lock().await;
        let valid_for = |ms| cached.clone().filter(|(_, expiry)| time::now() + ms < *expiry);
        let found = match valid_for(MARGIN_MS) {
            Some(found) => found,
            None => self.fetch().await.or_else(|error| {
                let source = format!("AWS_CONTAINER_CREDENTIALS_FULL_URI: {error:#}").into();
                valid_for(0).ok_or(object_store::Error::Generic { store: "S3", source })
            })?,
        };
        Ok(Arc::clone(&cached.insert(found).0))
    }
}
