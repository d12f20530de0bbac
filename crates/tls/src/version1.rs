//! Certificates of X.509 version 1, which webpki does not read. OpenSSL believes them, and made them for years wherever
//! `openssl x509 -req` was told of no extensions.
//!
//! Such a certificate does not say what it is good for. So one that is shown never speaks for others, and a trusted
//! certificate must have signed it directly.

use crate::certificate::Certificate;
use crate::policy::Refused;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, SubjectPublicKeyInfoDer};
use rustls::{CertificateError, DigitallySignedStruct, Error, PeerMisbehaved};

/// Explains why such a certificate has no chain, and what to do about it.
pub(crate) fn refusal(leaf: &Certificate, algorithms: &WebPkiSupportedAlgorithms) -> Refused {
    let why = match algorithms.all.iter().any(|&algorithm| leaf.is_signed_with(algorithm)) {
        true => {
            "no trusted certificate has signed it itself; add its whole chain to the CA file, or"
        }
        false => "its signature algorithm is not supported, such as SHA-1;",
    };
    Refused(format!(
        "the certificate is of X.509 version 1, and {why} reissue it as version 3, by `openssl x509 -req -sha256 \
         -extfile FILE` with a FILE that says `basicConstraints=CA:FALSE`"
    ))
}

/// rustls's function of this name, for certificates of version 1, too.
pub(crate) fn verify_tls12_signature(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    made: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let Some(parsed) = Certificate::parse(certificate).filter(Certificate::is_version_1) else {
        return crypto::verify_tls12_signature(message, certificate, made, algorithms);
    };
    let (_, ways) = algorithms
        .mapping
        .iter()
        .find(|(scheme, _)| *scheme == made.scheme)
        .ok_or(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme)?;
    if !ways.iter().any(|&way| parsed.has_signed(message, made.signature(), way)) {
        return Err(CertificateError::BadSignature.into());
    }
    Ok(HandshakeSignatureValid::assertion())
}

/// rustls's function of this name, for certificates of version 1, too.
pub(crate) fn verify_tls13_signature(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    made: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    match Certificate::parse(certificate) {
        Some(parsed) if parsed.is_version_1() => {
            let key = SubjectPublicKeyInfoDer::from(parsed.public_key);
            crypto::verify_tls13_signature_with_raw_key(message, &key, made, algorithms)
        }
        _ => crypto::verify_tls13_signature(message, certificate, made, algorithms),
    }
}

#[cfg(test)]
mod tests {
    use crate::tests::{CA, pem};
    use crate::trust::{Clients, Servers, Trusted};
    use rustls::client::danger::ServerCertVerifier;
    use rustls::crypto::ring::default_provider;
    use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
    use rustls::server::danger::ClientCertVerifier;
    use std::sync::Arc;
    use std::time::Duration;

    const V1: &str = include_str!("testdata/v1.crt");
    const ROOT: &str = include_str!("testdata/v1-root.crt");
    /// In the year 2100.
    const LATER: u64 = 4_102_444_800;

    fn chain(text: &str) -> Vec<CertificateDer<'static>> {
        pem("chain", text).certificates().expect("certificates")
    }

    /// What both sides say of a chain at a time, where `ca` is trusted.
    fn verdict(ca: &str, chain: &[CertificateDer<'_>], seconds: u64) -> Result<(), String> {
        let trusted = Trusted::new(Some(&pem("ca", ca)), &[]).expect("a CA");
        let provider = Arc::new(default_provider());
        let algorithms = provider.signature_verification_algorithms;
        let clients = Clients::new(trusted.clone(), true, provider).expect("a verifier");
        let servers = Servers { trusted: Some(trusted), algorithms, checks_name: false };
        let now = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
        let name = ServerName::try_from("any").expect("a name");
        let of_client = clients.verify_client_cert(&chain[0], &chain[1..], now).map(|_| ());
        let of_server =
            servers.verify_server_cert(&chain[0], &chain[1..], &name, &[], now).map(|_| ());
        assert_eq!(of_client.is_ok(), of_server.is_ok());
        of_client.map_err(|error| crate::error_text(&std::io::Error::other(error)))
    }

    #[test]
    fn what_a_trusted_certificate_has_signed_is_believed() {
        for (ca, leaf) in [
            (CA, V1),
            (CA, include_str!("testdata/v1-rsa.crt")),
            (&format!("{}{CA}", include_str!("testdata/namesake.crt")), V1),
            // A root of version 1 is trusted, and speaks for others, as with OpenSSL.
            (ROOT, ROOT),
            (ROOT, include_str!("testdata/v1-of-v1-root.crt")),
            (ROOT, include_str!("testdata/v3-of-v1-root.crt")),
        ] {
            assert_eq!(verdict(ca, &chain(leaf), LATER), Ok(()), "{leaf}");
        }
    }

    #[test]
    fn all_others_are_refused_with_a_reason() {
        let stranger = include_str!("testdata/stranger.crt");
        let namesake = include_str!("testdata/namesake.crt");
        // Signed by a certificate of version 1 that is shown, too, and is good itself.
        let below = include_str!("testdata/v1-of-v1.crt");
        let below_as_3 = include_str!("testdata/v3-of-v1.crt");
        for (ca, leaf, now, why) in [
            (stranger, V1, LATER, "has signed it itself"),
            (namesake, V1, LATER, "has signed it itself"),
            (CA, include_str!("testdata/v1-sha1.crt"), LATER, "such as SHA-1"),
            (CA, below, LATER, "has signed it itself"),
            (CA, below_as_3, LATER, "UnsupportedCertVersion"),
            (CA, V1, 0, "NotValidYet"),
            (CA, V1, 2 * LATER, "Expired"),
            (ROOT, ROOT, 2 * LATER, "Expired"),
        ] {
            let error = verdict(ca, &chain(leaf), now).unwrap_err();
            assert!(error.contains(why), "{why}: {error}");
            assert_eq!(error.contains("-extfile"), error.contains("of X.509 version 1"));
        }
    }

    #[test]
    fn a_changed_byte_is_enough_to_be_refused() {
        let whole = chain(V1).remove(0);
        for at in 0..whole.len() {
            for change in [1, 0x80, 0xff] {
                let mut changed = whole.to_vec();
                changed[at] ^= change;
                assert!(verdict(CA, &[changed.into()], LATER).is_err(), "byte {at}");
            }
        }
    }
}
