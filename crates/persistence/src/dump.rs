//! `DUMP` and `RESTORE` payloads: a type and a value (or functions libraries) and a footer of two
//! bytes of RDB version and eight bytes of checksum over all before.
//!
//! Payloads are written with version 10 unless asked otherwise, so that Redis 7.0 takes them; those of
//! values that need a later version ([`version_for`]) with that one.
//!
//! Source: redis 7.0 `cluster.c:createDumpPayload`, `verifyDumpPayload`, `restoreCommand`;
//! `functions.c:functionDumpCommand`, `functionRestoreCommand`.

use resp::{NoMemory, Quota};
use std::fmt;

use structures::{Value, ValueRef};

use crate::rdb::{
    DecodeOptions, Decoded, EncodeOptions, OP_FUNCTION_PRE_GA, OP_FUNCTION2, RdbError,
    RdbErrorKind, Scratch, Sink, Source, TYPE_ARRAY, TYPE_PATH_HASH, VERSION_READ_MAX,
    VERSION_VALKEY, VERSION_VALKEY_MAX, decode_value, encode_value, push_string, put_typed_value,
    type_in, version_for,
};
use structures::crc64::crc64;

/// Two bytes of version, eight of checksum.
const FOOTER: usize = 10;

/// Why a payload is not taken. Displays as the error reply, without `-`.
#[derive(Debug)]
pub enum RestoreError {
    /// Too short, of a later version, or damaged.
    VersionOrChecksum,
    /// Checksum and version are right, the value is not. `None`: a collection without elements.
    BadData(Option<RdbError>),
    /// The value does not fit the quota.
    NoMemory,
}

impl fmt::Display for RestoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let RestoreError::BadData(Some(error)) = self
            && matches!(
                error.kind(),
                RdbErrorKind::UnsupportedType { code: TYPE_ARRAY | TYPE_PATH_HASH }
                    | RdbErrorKind::ModuleType { .. }
            )
        {
            return write!(f, "ERR Bad data format: {error}");
        }
        f.write_str(match self {
            RestoreError::VersionOrChecksum => "ERR DUMP payload version or checksum are wrong",
            RestoreError::BadData(_) => "ERR Bad data format",
            RestoreError::NoMemory => NoMemory::TEXT,
        })
    }
}

impl std::error::Error for RestoreError {}

impl RestoreError {
    /// What the reply does not tell, for the log.
    pub fn detail(&self) -> Option<String> {
        match self {
            RestoreError::VersionOrChecksum | RestoreError::NoMemory => None,
            RestoreError::BadData(None) => Some("Restoring an empty collection".to_owned()),
            RestoreError::BadData(Some(error)) => {
                Some(format!("Payload integrity check failed: {error}"))
            }
        }
    }
}

/// The payload of `DUMP` for a value.
pub fn dump_payload(value: ValueRef<'_>, options: &EncodeOptions) -> Vec<u8> {
    let mut out = Vec::new();
    encode_value(&mut out, value, options);
    push_footer(&mut out, options.version.max(version_for(value)));
    out
}

/// [`dump_payload`] within a quota.
pub fn dump_within(
    value: ValueRef<'_>,
    options: &EncodeOptions,
    quota: &mut Quota,
) -> Result<Vec<u8>, NoMemory> {
    if !quota.is_limited() {
        return Ok(dump_payload(value, options));
    }
    let mut out = Metered { bytes: Vec::new(), granted: Ok(0), quota };
    put_typed_value(&mut out, value, options)?;
    out.granted?;
    push_footer(&mut out.bytes, options.version.max(version_for(value)));
    out.bytes.shrink_to_fit();
    Ok(out.bytes)
}

/// A payload that asks before it grows.
struct Metered<'a> {
    bytes: Vec<u8>,
    /// The length for which there is memory.
    granted: Result<usize, NoMemory>,
    quota: &'a mut Quota,
}

impl Metered<'_> {
    fn grow(&mut self, more: usize) -> Result<(), NoMemory> {
        let len = self.bytes.len();
        if len + more > self.granted? {
            // The whole length, because growing may copy the buffer.
            let mut targets = [len / 2, len / 16].map(|step| len + more.max(step)).into_iter();
            self.granted = targets.find(|target| self.quota.take(*target).is_ok()).ok_or(NoMemory);
        }
        self.granted.map(drop)
    }
}

impl Sink for Metered<'_> {
    type Error = NoMemory;
    const KEPT_MAX: usize = 256 << 10;

    fn bytes(&mut self) -> &mut Vec<u8> {
        &mut self.bytes
    }

    fn relieve(&mut self) -> Result<(), NoMemory> {
        self.grow(0)
    }

    fn string(&mut self, text: &[u8], compress: bool) {
        if self.grow(text.len()).is_ok() {
            push_string(&mut self.bytes, text, compress);
        }
    }
}

/// Whether the payload that had this value names a later version than [`dump_payload`] would.
pub fn is_newer_than_needed(payload: &[u8], value: ValueRef<'_>) -> bool {
    let needed = EncodeOptions::default().version.max(version_for(value));
    verify_footer(payload, false).is_some_and(|(_, version)| version > needed)
}

/// The value in a payload of `RESTORE`. Bytes between the value and the footer are ignored, as
/// Redis does.
pub fn restore_payload(payload: &[u8], options: &DecodeOptions) -> Result<Value, RestoreError> {
    restore_within(payload, options, true, &mut Quota::default())
}

/// [`restore_payload`] within a quota. The checksum is verified only with `sum`.
pub fn restore_within(
    payload: &[u8],
    options: &DecodeOptions,
    sum: bool,
    quota: &mut Quota,
) -> Result<Value, RestoreError> {
    let (body, version) = verify_footer(payload, sum).ok_or(RestoreError::VersionOrChecksum)?;
    let bad = |error| RestoreError::BadData(Some(error));
    let mut src = Source::from_bytes(body);
    let code = src.byte().map_err(bad)?;
    let unknown = || bad(RdbError::malformed(1, "a value type", format!("byte {code:#04x}")));
    let code = type_in(version, code).ok_or_else(unknown)?;
    let mut scratch = Scratch::default();
    src.quota = quota.fork();
    let value = match decode_value(&mut src, code, &mut scratch, options) {
        Ok(Decoded::Loaded(value)) => Ok(value.into_value()),
        Ok(Decoded::Empty) => Err(RestoreError::BadData(None)),
        Err(error) => Err(bad(error)),
    };
    quota.join(src.quota);
    if src.is_over_quota { Err(RestoreError::NoMemory) } else { value }
}

/// The payload of `FUNCTION DUMP`: the sources of all libraries.
pub fn function_dump_payload<'a>(
    libraries: impl IntoIterator<Item = &'a [u8]>,
    options: &EncodeOptions,
) -> Vec<u8> {
    let mut out = Vec::new();
    for code in libraries {
        out.push(OP_FUNCTION2);
        push_string(&mut out, code, options.compress);
    }
    push_footer(&mut out, options.version);
    out
}

/// Why a payload of `FUNCTION RESTORE` is not taken. Displays as the error reply, without `-`.
#[derive(Debug)]
pub enum FunctionRestoreError {
    /// Too short, of a later version, or damaged.
    VersionOrChecksum,
    /// A library in the form of a release candidate of Redis 7.0.
    PreGa,
    /// Something else than a library.
    NotAFunction,
    /// A library can't be read.
    BadData(RdbError),
}

impl fmt::Display for FunctionRestoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            FunctionRestoreError::VersionOrChecksum => {
                "ERR DUMP payload version or checksum are wrong"
            }
            FunctionRestoreError::PreGa => "ERR Pre-GA function format not supported",
            FunctionRestoreError::NotAFunction => "ERR given type is not a function",
            FunctionRestoreError::BadData(_) => "ERR Failed loading library payload",
        })
    }
}

impl std::error::Error for FunctionRestoreError {}

/// The sources of the libraries in a payload of `FUNCTION RESTORE`.
pub fn function_restore_payload(payload: &[u8]) -> Result<Vec<Vec<u8>>, FunctionRestoreError> {
    let (body, _) = verify_footer(payload, true).ok_or(FunctionRestoreError::VersionOrChecksum)?;
    let mut src = Source::from_bytes(body);
    let mut libraries = Vec::new();
    while src.remaining() > 0 {
        match src.byte().map_err(FunctionRestoreError::BadData)? {
            OP_FUNCTION2 => {}
            OP_FUNCTION_PRE_GA => return Err(FunctionRestoreError::PreGa),
            _ => return Err(FunctionRestoreError::NotAFunction),
        }
        let mut code = Vec::new();
        src.string_into(&mut code).map_err(FunctionRestoreError::BadData)?;
        libraries.push(code);
    }
    Ok(libraries)
}

fn push_footer(out: &mut Vec<u8>, version: u32) {
    // Versions that are written have two digits.
    out.extend_from_slice(&(version as u16).to_le_bytes());
    let crc = crc64(out);
    out.extend_from_slice(&crc.to_le_bytes());
}

/// What stands before the footer, and its version, if the footer is right.
fn verify_footer(payload: &[u8], sum: bool) -> Option<(&[u8], u32)> {
    let (rest, crc) = payload.split_last_chunk::<8>()?;
    let (body, version) = rest.split_last_chunk::<2>()?;
    debug_assert_eq!(body.len() + FOOTER, payload.len());
    let version = u32::from(u16::from_le_bytes(*version));
    let known =
        version <= VERSION_READ_MAX || (VERSION_VALKEY..=VERSION_VALKEY_MAX).contains(&version);
    let fits = !sum || crc64(rest) == u64::from_le_bytes(*crc);
    (known && fits).then_some((body, version))
}
