//! The few fields of a certificate that rustls does not tell: how long it is valid, whether it may sign others, and its public key and
//! signature also where it is of version 1.
//!
//! Source: RFC 5280, section 4.1; X.690 for the encoding.

/// A part of a certificate: tag, content, and the whole with its head.
pub(crate) struct Item<'a> {
    tag: u8,
    pub(crate) content: &'a [u8],
    pub(crate) whole: &'a [u8],
}

/// Cuts the next item off; nothing if the bytes are no DER.
fn next<'a>(bytes: &mut &'a [u8]) -> Option<Item<'a>> {
    let all = *bytes;
    let (&tag, rest) = all.split_first()?;
    let (&first, mut rest) = rest.split_first()?;
    let mut length = usize::from(first);
    if first & 0x80 != 0 {
        let count = usize::from(first & 0x7f);
        if count == 0 || count > 4 {
            return None;
        }
        let digits = rest.get(..count)?;
        rest = &rest[count..];
        length = digits.iter().fold(0, |sum, &digit| (sum << 8) | usize::from(digit));
    }
    let content = rest.get(..length)?;
    let used = all.len() - rest.len() + length;
    *bytes = &all[used..];
    Some(Item { tag, content, whole: &all[..used] })
}

/// One after the other.
fn items(mut bytes: &[u8]) -> impl Iterator<Item = Item<'_>> {
    std::iter::from_fn(move || next(&mut bytes))
}

/// The next item, if it is what has to stand there.
fn take<'a>(bytes: &mut &'a [u8], tag: u8) -> Option<Item<'a>> {
    next(bytes).filter(|item| item.tag == tag)
}

/// The next item's bits, which are whole bytes in keys and signatures.
fn take_bits<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    take(bytes, BIT_STRING)?.content.strip_prefix(&[0])
}

const BOOLEAN: u8 = 0x01;
const INTEGER: u8 = 0x02;
const BIT_STRING: u8 = 0x03;
const OCTET_STRING: u8 = 0x04;
const OBJECT_ID: u8 = 0x06;
const UTC_TIME: u8 = 0x17;
const SEQUENCE: u8 = 0x30;
const VERSION: u8 = 0xa0;
const EXTENSIONS: u8 = 0xa3;

/// The extensions 2.5.29.15 and 2.5.29.19.
const KEY_USAGE: &[u8] = &[0x55, 0x1d, 15];
const BASIC_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 19];
/// In the first byte of a key usage.
const KEY_CERT_SIGN: u8 = 0x04;

/// What a certificate says. Algorithms and names are without the head of their SEQUENCE, as rustls has them.
pub(crate) struct Fields<'a> {
    /// True for version 1, which has no extensions and no field for its number.
    pub(crate) is_version_1: bool,
    pub(crate) issuer: &'a [u8],
    /// Unix seconds.
    pub(crate) not_before: u64,
    pub(crate) not_after: u64,
    /// The SubjectPublicKeyInfo.
    pub(crate) public_key: Item<'a>,
    /// What the issuer has signed, how, and the signature.
    pub(crate) signed: &'a [u8],
    pub(crate) algorithm: &'a [u8],
    pub(crate) signature: &'a [u8],
    subject: &'a [u8],
    /// What stands behind the public key.
    rest: &'a [u8],
}

impl<'a> Fields<'a> {
    /// Whether it may sign others, if it is trusted. Source: RFC 5280, 4.2.1.3 and 4.2.1.9; like OpenSSL, a root of version 1 and
    /// one that says so by its key usage alone.
    pub(crate) fn may_sign(&self) -> bool {
        if self.is_version_1 {
            return self.issuer == self.subject;
        }
        let by_usage = self
            .extension(KEY_USAGE)
            .map(|usage| usage.get(1).is_some_and(|bits| bits & KEY_CERT_SIGN != 0));
        let is_ca = self.extension(BASIC_CONSTRAINTS).map(|mut constraints| {
            take(&mut constraints, BOOLEAN).is_some_and(|is_ca| is_ca.content != [0])
        });
        by_usage != Some(false) && is_ca.or(by_usage) == Some(true)
    }

    /// The content of the one item that an extension holds.
    fn extension(&self, id: &[u8]) -> Option<&'a [u8]> {
        let mut all = items(self.rest).find(|item| item.tag == EXTENSIONS)?.content;
        items(take(&mut all, SEQUENCE)?.content).find_map(|Item { mut content, .. }| {
            take(&mut content, OBJECT_ID).filter(|found| found.content == id)?;
            let mut value = items(content).find(|item| item.tag == OCTET_STRING)?.content;
            Some(next(&mut value)?.content)
        })
    }
}

/// Reads a certificate.
pub(crate) fn fields(certificate: &[u8]) -> Option<Fields<'_>> {
    let mut bytes = certificate;
    let mut outer = take(&mut bytes, SEQUENCE)?.content;
    let signed = take(&mut outer, SEQUENCE)?;
    let algorithm = take(&mut outer, SEQUENCE)?.content;
    let signature = take_bits(&mut outer)?;
    let mut body = signed.content;
    let is_version_1 = body.first() != Some(&VERSION);
    if !is_version_1 {
        next(&mut body)?;
    }
    let _serial_number = take(&mut body, INTEGER)?;
    // The algorithm stands here once more, where it is signed, too.
    if take(&mut body, SEQUENCE)?.content != algorithm {
        return None;
    }
    let issuer = take(&mut body, SEQUENCE)?.content;
    let mut validity = take(&mut body, SEQUENCE)?.content;
    let not_before = seconds(&next(&mut validity)?)?;
    let not_after = seconds(&next(&mut validity)?)?;
    let subject = take(&mut body, SEQUENCE)?.content;
    let public_key = take(&mut body, SEQUENCE)?;
    // Extensions may restrict what a certificate is good for, and nobody reads them in version 1.
    if is_version_1 && !body.is_empty() {
        return None;
    }
    let signed = signed.whole;
    Some(Fields {
        is_version_1,
        issuer,
        not_before,
        not_after,
        public_key,
        signed,
        algorithm,
        signature,
        subject,
        rest: body,
    })
}

/// The algorithm and the bits in the content of a SubjectPublicKeyInfo.
pub(crate) fn algorithm_and_key(mut info: &[u8]) -> Option<(&[u8], &[u8])> {
    Some((take(&mut info, SEQUENCE)?.content, take_bits(&mut info)?))
}

/// Unix seconds of `YYMMDDhhmmssZ` or `YYYYMMDDhhmmssZ`; times before 1970 count as 1970.
fn seconds(item: &Item<'_>) -> Option<u64> {
    let text = item.content.strip_suffix(b"Z")?;
    let (year, rest) = text.split_at_checked(if item.tag == UTC_TIME { 2 } else { 4 })?;
    let number = |digits: &[u8]| -> Option<i64> {
        let text = std::str::from_utf8(digits).ok()?;
        text.bytes().all(|b| b.is_ascii_digit()).then(|| text.parse().ok())?
    };
    let mut year = number(year)?;
    if item.tag == UTC_TIME {
        year += if year >= 50 { 1900 } else { 2000 };
    }
    if rest.len() != 10 {
        return None;
    }
    let part = |at: usize| number(&rest[at..at + 2]);
    let (month, day) = (part(0)?, part(2)?);
    if !(1..=12).contains(&month) {
        return None;
    }
    // Days since 1970-01-01, years beginning with March.
    let shifted = if month <= 2 { year - 1 } else { year };
    let era = shifted.div_euclid(400);
    let of_era = shifted.rem_euclid(400);
    let of_year = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    let days = era * 146_097 + of_era * 365 + of_era / 4 - of_era / 100 + of_year - 719_468;
    let total = days * 86_400 + part(4)? * 3600 + part(6)? * 60 + part(8)?;
    Some(u64::try_from(total).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::{Item, UTC_TIME, algorithm_and_key, fields, seconds};
    use crate::tests::{CA, SERVER_CERT};

    #[test]
    fn times_are_read() {
        let at = |tag, content: &[u8]| seconds(&Item { tag, content, whole: content });
        assert_eq!(at(UTC_TIME, b"700101000000Z"), Some(0));
        assert_eq!(at(UTC_TIME, b"261123005442Z"), Some(1_795_395_282));
        assert_eq!(at(0x18, b"20261123005442Z"), Some(1_795_395_282));
        assert_eq!(at(0x18, b"20000229235959Z"), Some(951_868_799));
        assert_eq!(at(UTC_TIME, b"500101000000Z"), Some(0));
        for bad in [&b"2611230054Z"[..], b"26112300544aZ", b"261323005442Z", b"", b"Z"] {
            assert_eq!(at(UTC_TIME, bad), None);
        }
    }

    #[test]
    fn cut_and_changed_certificates_are_no_reason_to_panic() {
        for pem in [CA, SERVER_CERT, include_str!("testdata/v1.crt")] {
            let whole = crate::tests::pem("x", pem).certificates().expect("a certificate");
            let whole = whole[0].as_ref();
            let found = fields(whole).expect("fields");
            assert!(found.not_before < found.not_after && found.public_key.whole[0] == 0x30);
            assert!(algorithm_and_key(found.public_key.content).is_some());
            for length in 0..whole.len() {
                // Whatever it says, it must say something.
                let _ = fields(&whole[..length]);
                let mut changed = whole.to_vec();
                changed[length] ^= 0xff;
                let _ = fields(&changed)
                    .map(|found| (found.may_sign(), algorithm_and_key(found.public_key.content)));
            }
        }
    }
}
