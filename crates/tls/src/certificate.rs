//! A decoded X.509 certificate, with the fields that rustls does not expose. Source: RFC 5280, section 4.1.
//!
//! The `der` and `x509-cert` crates do the decoding. The outer structure is declared here because
//! `x509_cert::Certificate` keeps no signed bytes and refuses dates before 1970, which OpenSSL accepts.

use der::asn1::{Any, BitString, ObjectIdentifier};
use der::oid::AssociatedOid;
use der::oid::db::rfc4519;
use der::{Decode, DecodeOwned, Encode, Sequence, Tag, Tagged};
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm};
use x509_cert::Version;
use x509_cert::ext::pkix::{AuthorityKeyIdentifier, BasicConstraints, SubjectKeyIdentifier};
use x509_cert::ext::{Extension, Extensions};
use x509_cert::name::Name;
use x509_cert::time::Time;

#[derive(Clone, Debug, Sequence)]
struct Envelope {
    body: Any,
    algorithm: Any,
    signature: BitString,
}

#[derive(Clone, Debug, Sequence)]
struct Body {
    #[asn1(context_specific = "0", default = "Default::default")]
    version: Version,
    serial_number: Any,
    algorithm: Any,
    issuer: Any,
    validity: Validity,
    subject: Any,
    public_key: PublicKey,
    #[asn1(context_specific = "1", tag_mode = "IMPLICIT", optional = "true")]
    issuer_id: Option<BitString>,
    #[asn1(context_specific = "2", tag_mode = "IMPLICIT", optional = "true")]
    subject_id: Option<BitString>,
    #[asn1(context_specific = "3", optional = "true")]
    extensions: Option<Extensions>,
}

#[derive(Clone, Debug, Sequence)]
struct Validity {
    not_before: Any,
    not_after: Any,
}

#[derive(Clone, Debug, Sequence)]
struct PublicKey {
    algorithm: Any,
    bits: BitString,
}

/// A certificate of any version. Nothing in it has been verified.
#[derive(Clone, Debug)]
pub(crate) struct Certificate {
    pub(crate) der: CertificateDer<'static>,
    /// The encoded SubjectPublicKeyInfo.
    pub(crate) public_key: Vec<u8>,
    /// Unix seconds.
    pub(crate) not_before: u64,
    pub(crate) not_after: u64,
    envelope: Envelope,
    body: Body,
}

impl Certificate {
    pub(crate) fn parse(bytes: &[u8]) -> Option<Certificate> {
        let envelope = Envelope::from_der(bytes).ok()?;
        let body: Body = envelope.body.decode_as().ok()?;
        let is_consistent = body.algorithm == envelope.algorithm
            && (body.version == Version::V3 || body.extensions.is_none());
        is_consistent.then_some(Certificate {
            der: bytes.to_vec().into(),
            public_key: body.public_key.to_der().ok()?,
            not_before: unix_seconds(&body.validity.not_before)?,
            not_after: unix_seconds(&body.validity.not_after)?,
            envelope,
            body,
        })
    }

    pub(crate) fn is_version_1(&self) -> bool {
        self.body.version == Version::V1
    }

    /// The subject without its SEQUENCE header, as rustls keeps names.
    pub(crate) fn raw_subject(&self) -> &[u8] {
        self.body.subject.value()
    }

    pub(crate) fn subject(&self) -> Option<Name> {
        self.body.subject.decode_as().ok()
    }

    /// `None` unless the subject has exactly one, in UTF-8 or a subset of it.
    pub(crate) fn common_name(&self) -> Option<String> {
        let subject = self.subject()?;
        let [name] = Vec::from_iter(subject.iter().filter(|it| it.oid == rfc4519::CN))[..] else {
            return None;
        };
        let text = String::from_utf8(name.value.value().to_vec()).ok();
        text.filter(|text| name.value.tag() != Tag::BmpString && !text.contains('\0'))
    }

    pub(crate) fn extensions(&self) -> &[Extension] {
        self.body.extensions.as_deref().unwrap_or_default()
    }

    /// The extension of this type; an error if it is malformed.
    pub(crate) fn extension<T>(&self) -> der::Result<Option<T>>
    where
        T: AssociatedOid + DecodeOwned<Error = der::Error>,
    {
        self.raw_extension(T::OID).map(T::from_der).transpose()
    }

    pub(crate) fn raw_extension(&self, id: ObjectIdentifier) -> Option<&[u8]> {
        let found = self.extensions().iter().find(|extension| extension.extn_id == id)?;
        Some(found.extn_value.as_bytes())
    }

    pub(crate) fn is_ca(&self) -> bool {
        self.extension::<BasicConstraints>().is_ok_and(|found| found.is_some_and(|it| it.ca))
    }

    pub(crate) fn has_issuer_name(&self, issuer: &Certificate) -> bool {
        self.body.issuer == issuer.body.subject
    }

    /// Whether the issuer's name and the authority key identifier point to `issuer`. The signature is not checked.
    pub(crate) fn names_issuer(&self, issuer: &Certificate) -> bool {
        if !self.has_issuer_name(issuer) {
            return false;
        }
        let (Ok(wanted), Ok(key_id)) = (
            self.extension::<AuthorityKeyIdentifier>(),
            issuer.extension::<SubjectKeyIdentifier>(),
        ) else {
            return false;
        };
        wanted.is_none_or(|wanted| {
            let serial = wanted.authority_cert_serial_number;
            wanted.key_identifier.zip(key_id).is_none_or(|(wanted, found)| wanted == found.0)
                && serial
                    .is_none_or(|serial| serial.as_bytes() == issuer.body.serial_number.value())
        })
    }

    /// Whether it is its own issuer. Like OpenSSL, this does not verify a root's signature.
    pub(crate) fn is_root(&self) -> bool {
        self.names_issuer(self)
    }

    pub(crate) fn is_signed_with(&self, algorithm: &dyn SignatureVerificationAlgorithm) -> bool {
        *algorithm.signature_alg_id() == *self.envelope.algorithm.value()
    }

    pub(crate) fn is_signed_by(
        &self,
        issuer: &Certificate,
        algorithms: &[&dyn SignatureVerificationAlgorithm],
    ) -> bool {
        let Envelope { body, signature, .. } = &self.envelope;
        let (Ok(body), Some(signature)) = (body.to_der(), signature.as_bytes()) else {
            return false;
        };
        let verifies = |algorithm| issuer.has_signed(&body, signature, algorithm);
        algorithms.iter().any(|&algorithm| self.is_signed_with(algorithm) && verifies(algorithm))
    }

    /// Whether `signature` of `message` was made with this certificate's key.
    pub(crate) fn has_signed(
        &self,
        message: &[u8],
        signature: &[u8],
        algorithm: &dyn SignatureVerificationAlgorithm,
    ) -> bool {
        let key = &self.body.public_key;
        *algorithm.public_key_alg_id() == *key.algorithm.value()
            && algorithm.verify_signature(key.bits.raw_bytes(), message, signature).is_ok()
    }
}

/// Times before 1970 count as 1970.
fn unix_seconds(time: &Any) -> Option<u64> {
    match (time.tag(), time.value()) {
        (Tag::UtcTime, [b'5' | b'6', ..]) => Some(0),
        (Tag::GeneralizedTime, text) if text < &b"1970"[..] => Some(0),
        _ => Some(Time::from_der(&time.to_der().ok()?).ok()?.to_unix_duration().as_secs()),
    }
}
