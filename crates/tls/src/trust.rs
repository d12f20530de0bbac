//! Whose certificates are believed. As Redis does it, a chain must lead to a trusted certificate;
//! the names in it are not compared with the address that was connected to.

use crate::der;
use crate::pem::Pem;
use crate::version1;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, Der, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};
use std::sync::Arc;
use std::time::Duration;

/// Certificates that are trusted.
#[derive(Clone, Debug)]
pub(crate) struct Trusted {
    pub(crate) roots: Arc<RootCertStore>,
    /// The same as bytes: a certificate that is in the file itself needs no chain.
    own: Vec<CertificateDer<'static>>,
}

impl Trusted {
    /// Those of `file`, which must have some, and of `folder`, where files without are passed over.
    pub(crate) fn new(file: Option<&Pem>, folder: &[Pem]) -> Result<Trusted, String> {
        let mut own = match file {
            Some(pem) => pem.certificates().map_err(|why| format!("{}: {why}", pem.path))?,
            None => Vec::new(),
        };
        for pem in folder {
            own.extend(pem.certificates().unwrap_or_default());
        }
        let mut roots = RootCertStore::empty();
        for certificate in &own {
            // One that cannot be read is as good as absent, if there are others.
            if roots.add(certificate.clone()).is_ok()
                && !der::fields(certificate).is_some_and(|fields| fields.may_sign())
                && let Some(root) = roots.roots.last_mut()
            {
                // webpki lets every root sign. This one keeps its name, by which clients choose what they show, and loses its key.
                root.subject_public_key_info = Der::from_slice(&[]);
            }
        }
        if file.is_some() && roots.is_empty() {
            return Err("no certificate that can be used was found".into());
        }
        Ok(Trusted { roots: Arc::new(roots), own })
    }

    /// What webpki says, and of what it cannot judge whether it is good all the same.
    fn judge(
        &self,
        said: Result<(), Error>,
        certificate: &CertificateDer<'_>,
        now: UnixTime,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<(), Error> {
        said.or_else(|error| match der::fields(certificate) {
            Some(fields) if self.has(certificate) && in_time(&fields, now).is_ok() => Ok(()),
            Some(fields) if fields.is_version_1 => {
                version1::judge(&fields, &self.roots, algorithms)?;
                in_time(&fields, now)
            }
            _ => Err(error),
        })
    }

    /// A self-signed certificate that is trusted itself: it proves itself although it is made as a
    /// CA's, which webpki refuses. OpenSSL takes it, too.
    fn has(&self, certificate: &CertificateDer<'_>) -> bool {
        self.own.iter().any(|own| own == certificate)
    }
}

/// Whether a certificate is valid already, and still.
fn in_time(fields: &der::Fields<'_>, now: UnixTime) -> Result<(), Error> {
    let at = |seconds| UnixTime::since_unix_epoch(Duration::from_secs(seconds));
    let (not_before, not_after) = (at(fields.not_before), at(fields.not_after));
    if now < not_before {
        return Err(CertificateError::NotValidYetContext { time: now, not_before }.into());
    }
    if now > not_after {
        return Err(CertificateError::ExpiredContext { time: now, not_after }.into());
    }
    Ok(())
}

/// How servers prove themselves to us.
#[derive(Debug)]
pub(crate) struct Servers {
    /// Nothing: any certificate will do.
    pub(crate) trusted: Option<Trusted>,
    pub(crate) algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Servers {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(trusted) = &self.trusted else { return Ok(ServerCertVerified::assertion()) };
        let said = ParsedCertificate::try_from(end_entity).and_then(|parsed| {
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                &trusted.roots,
                intermediates,
                now,
                self.algorithms.all,
            )
        });
        trusted.judge(said, end_entity, now, &self.algorithms)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        version1::verify_tls12_signature(message, cert, dss, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        version1::verify_tls13_signature(message, cert, dss, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// How clients prove themselves to us.
#[derive(Debug)]
pub(crate) struct Clients {
    trusted: Trusted,
    usual: Arc<dyn ClientCertVerifier>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Clients {
    /// Clients must show a certificate, or may.
    pub(crate) fn new(
        trusted: Trusted,
        mandatory: bool,
        provider: Arc<rustls::crypto::CryptoProvider>,
    ) -> Result<Clients, String> {
        let algorithms = provider.signature_verification_algorithms;
        let builder =
            WebPkiClientVerifier::builder_with_provider(Arc::clone(&trusted.roots), provider);
        let builder = if mandatory { builder } else { builder.allow_unauthenticated() };
        let usual = builder.build().map_err(|error| error.to_string())?;
        Ok(Clients { trusted, usual, algorithms })
    }
}

impl ClientCertVerifier for Clients {
    fn client_auth_mandatory(&self) -> bool {
        self.usual.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.usual.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let said = self.usual.verify_client_cert(end_entity, intermediates, now).map(|_| ());
        self.trusted.judge(said, end_entity, now, &self.algorithms)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        version1::verify_tls12_signature(message, cert, dss, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        version1::verify_tls13_signature(message, cert, dss, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.usual.supported_verify_schemes()
    }
}
