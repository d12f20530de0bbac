//! Verifies peers' certificates. As in Redis, a chain must end at a self-signed certificate of the CA file; the file's
//! other certificates only complete chains. Unlike in Redis, an intermediate whose issuer is not in the file ends a
//! chain too, and passes the same checks as a root. Names are compared only as [`Names`] says.

use crate::certificate::Certificate;
use crate::pem::Pem;
use crate::policy::{Purpose, Refused, check_chain, require};
use crate::version1;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, ServerName, TrustAnchor, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use std::cell::Cell;
use std::sync::Arc;
use webpki::{EndEntityCert, KeyUsage, VerifiedPath};

/// Most certificates in a chain, as in webpki.
const CHAIN_MAX: usize = 8;

/// The certificates of the CA file and directory.
#[derive(Clone, Debug)]
pub(crate) struct Trusted {
    /// The certificates at which chains end.
    roots: Arc<[Certificate]>,
    /// `roots` in webpki's form, in the same order.
    anchors: Arc<[TrustAnchor<'static>]>,
    intermediates: Arc<[Certificate]>,
}

impl Trusted {
    /// Those of `file`, which must have some, and of `folder`, where files without are passed over.
    pub(crate) fn new(file: Option<&Pem>, folder: &[Pem]) -> Result<Trusted, String> {
        let mut all = match file {
            Some(pem) => pem.certificates().map_err(|why| format!("{}: {why}", pem.path))?,
            None => Vec::new(),
        };
        for pem in folder {
            all.extend(pem.certificates().unwrap_or_default());
        }
        let (mut roots, mut anchors, mut intermediates) = (Vec::new(), Vec::new(), Vec::new());
        // A certificate that cannot be read counts as absent.
        let all: Vec<_> = all.iter().filter_map(|der| Certificate::parse(der)).collect();
        let ends_chains = |one: &Certificate| {
            one.is_root() || (one.is_ca() && !all.iter().any(|issuer| one.has_issuer_name(issuer)))
        };
        let are_anchors: Vec<bool> = all.iter().map(ends_chains).collect();
        for (certificate, is_anchor) in all.into_iter().zip(are_anchors) {
            if !is_anchor {
                intermediates.push(certificate);
            } else if let Ok(anchor) = webpki::anchor_from_trusted_cert(&certificate.der) {
                anchors.push(anchor.to_owned());
                roots.push(certificate);
            }
        }
        if file.is_some() && roots.is_empty() && intermediates.is_empty() {
            return Err("no usable certificate found".into());
        }
        Ok(Trusted {
            roots: roots.into(),
            anchors: anchors.into(),
            intermediates: intermediates.into(),
        })
    }

    /// True if there are certificates, but no chain can end at any of them.
    pub(crate) fn lacks_root(&self) -> bool {
        self.roots.is_empty() && !self.intermediates.is_empty()
    }

    fn all(&self) -> impl Iterator<Item = &Certificate> {
        self.roots.iter().chain(self.intermediates.iter())
    }

    /// `leaf` and its issuers among these certificates, as far as they are known. Of several issuers that `fits` accepts,
    /// the one with the highest `rank` is taken.
    fn chain_of<'a, Rank: Ord>(
        &'a self,
        leaf: &'a Certificate,
        fits: impl Fn(&Certificate, &Certificate) -> bool,
        rank: impl Fn(&Certificate, &Certificate) -> Rank,
    ) -> Vec<&'a Certificate> {
        let issuer_of = |child: &&'a Certificate| {
            let is_end = self.roots.iter().any(|root| root.der == child.der);
            (self.all().filter(|one| !is_end && child.names_issuer(one) && fits(child, one)))
                .max_by_key(|one| rank(child, one))
        };
        std::iter::successors(Some(leaf), issuer_of).take(CHAIN_MAX).collect()
    }

    /// The intermediate certificates to send with our own. OpenSSL adds them from the CA file too.
    pub(crate) fn intermediates_for(
        &self,
        own: &Certificate,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Vec<CertificateDer<'static>> {
        // The peer may support a signature algorithm that we lack, so the signature only ranks.
        let chain = self.chain_of(
            own,
            |_, _| true,
            |child, issuer| (child.is_signed_by(issuer, algorithms.all), issuer.not_after),
        );
        chain[1..].iter().filter(|one| !one.is_root()).map(|one| one.der.clone()).collect()
    }

    /// The public keys at which chains end.
    pub(crate) fn root_keys(&self) -> Vec<Vec<u8>> {
        self.roots.iter().map(|root| root.public_key.clone()).collect()
    }

    /// Verifies our own chain as a peer with these CAs would. Returns the public keys in it and above it.
    pub(crate) fn verify_own(
        &self,
        chain: &[CertificateDer<'_>],
        purpose: Purpose,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<Vec<Vec<u8>>, Refused> {
        self.verify(&chain[0], &chain[1..], purpose, UnixTime::now(), algorithms)?;
        let mut keys = Vec::new();
        for one in chain.iter().filter_map(|der| Certificate::parse(der)) {
            let above = self.chain_of(
                &one,
                |child, issuer| child.is_signed_by(issuer, algorithms.all),
                |_, _| (),
            );
            keys.extend(above.iter().map(|it| it.public_key.clone()));
        }
        Ok(keys)
    }

    /// Verifies a peer's certificate, with the further ones that it has `sent`.
    fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        sent: &[CertificateDer<'_>],
        purpose: Purpose,
        now: UnixTime,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<(), Refused> {
        let leaf = parse(leaf)?;
        let is_trusted_root = |one: &Certificate| self.roots.iter().any(|root| root.der == one.der);
        if leaf.is_root() && is_trusted_root(&leaf) {
            return check_chain(&[&leaf], purpose, now);
        }
        require(!leaf.is_root(), "self-signed certificate, or one with its issuer's name")?;
        if leaf.is_version_1() {
            let chain = self.chain_of(
                &leaf,
                |child, issuer| child.is_signed_by(issuer, algorithms.all),
                |_, one| ((one.not_before..=one.not_after).contains(&now.as_secs()), one.is_root()),
            );
            return match chain.last().is_some_and(|top| is_trusted_root(top)) {
                true => check_chain(&chain, purpose, now),
                false => Err(version1::refusal(&leaf, algorithms)),
            };
        }
        let known = self.intermediates.iter().map(|one| &one.der[..]);
        let candidates: Vec<_> =
            known.chain(sent.iter().map(|der| &der[..])).map(CertificateDer::from).collect();
        let usage = match purpose {
            Purpose::Client => KeyUsage::client_auth(),
            Purpose::Server => KeyUsage::server_auth(),
        };
        let refusal = Cell::new(None);
        // webpki tries the next path after an error.
        let check = |path: &VerifiedPath<'_>| {
            self.check_path(&leaf, path, purpose, now).map_err(|why| {
                refusal.set(Some(why));
                webpki::Error::UnknownIssuer
            })
        };
        let verified = EndEntityCert::try_from(&leaf.der).and_then(|leaf| {
            leaf.verify_for_usage(
                algorithms.all,
                &self.anchors,
                &candidates,
                now,
                usage,
                None,
                Some(&check),
            )
            .map(drop)
        });
        verified.map_err(|error| refusal.take().unwrap_or_else(|| Refused(error.to_string())))
    }

    /// Checks a path whose signatures webpki has verified.
    fn check_path(
        &self,
        leaf: &Certificate,
        path: &VerifiedPath<'_>,
        purpose: Purpose,
        now: UnixTime,
    ) -> Result<(), Refused> {
        let middle: Vec<Certificate> = path
            .intermediate_certificates()
            .map(|one| parse(&one.der()))
            .collect::<Result<_, _>>()?;
        // By address: a root and its renewal make equal anchors.
        let at = self.anchors.iter().position(|anchor| std::ptr::eq(anchor, path.anchor()));
        let root = &self.roots[at.ok_or_else(|| Refused("UnknownIssuer".into()))?];
        let chain: Vec<&Certificate> = [leaf].into_iter().chain(&middle).chain([root]).collect();
        // From the first issuer that the CA file has, OpenSSL ignores what the peer sent.
        let is_issued_here = |child: &Certificate| self.all().any(|one| child.names_issuer(one));
        let mut above = chain.iter().skip_while(|child| !is_issued_here(child)).skip(1);
        let are_known = above.all(|issuer| self.all().any(|one| one.der == issuer.der));
        require(are_known, "the issuer's certificate in the CA file has no valid chain there")?;
        check_chain(&chain, purpose, now)
    }
}

fn parse(der: &[u8]) -> Result<Certificate, Refused> {
    Certificate::parse(der).ok_or_else(|| Refused("malformed certificate".into()))
}

/// How the error begins for a certificate that lacks the server's name.
pub const WRONG_NAME: &str = "the certificate is not for";

/// How servers prove themselves to us.
#[derive(Debug)]
pub(crate) struct Servers {
    /// Nothing: any certificate will do.
    pub(crate) trusted: Option<Trusted>,
    /// The certificate must have the name that was connected to.
    pub(crate) checks_name: bool,
    pub(crate) algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Servers {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(trusted) = &self.trusted else { return Ok(ServerCertVerified::assertion()) };
        trusted.verify(end_entity, intermediates, Purpose::Server, now, &self.algorithms)?;
        let has_name = || {
            EndEntityCert::try_from(end_entity)
                .is_ok_and(|leaf| leaf.verify_is_valid_for_subject_name(name).is_ok())
        };
        if self.checks_name && !has_name() {
            return Err(Refused(format!("{WRONG_NAME} {}", name.to_str())).into());
        }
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
    mandatory: bool,
    /// Clients choose their certificate by these issuers.
    hints: Vec<DistinguishedName>,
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
        let hints: Vec<_> =
            trusted.all().map(|one| DistinguishedName::in_sequence(one.raw_subject())).collect();
        if hints.is_empty() {
            return Err("no CA certificate was found".into());
        }
        Ok(Clients { trusted, mandatory, hints, algorithms })
    }
}

impl ClientCertVerifier for Clients {
    fn client_auth_mandatory(&self) -> bool {
        self.mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.trusted.verify(end_entity, intermediates, Purpose::Client, now, &self.algorithms)?;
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
        self.algorithms.supported_schemes()
    }
}
