//! The RDB format: versions 1 to 15 and those of Valkey 9 are read, later ones as far as their records are known.
//!
//! Source: the project's fact sheet on RDB, verified against redis-server 7.0.15.

mod codes;
mod decode;
mod draft;
mod encode;
mod error;
mod module_value;
mod reader;
mod source;
mod stream;
mod stream_value;
mod template;
mod ziplist;
mod zipmap;

pub use codes::{
    VERSION_DEFAULT, VERSION_EXTENDED_STREAMS, VERSION_FIELD_TIMES, VERSION_READ_MAX,
    VERSION_WRITE_MAX, begins_rdb, type_name,
};
pub use decode::{DecodeOptions, Loaded};
pub use draft::{compress_draft, draft_key_record, draft_parts, room_to_compress};
pub use encode::{Access, EncodeOptions, encode_frame, encode_key_record, version_for};
pub use error::{RdbError, RdbErrorKind};
pub use reader::{Event, KeyRecord, RdbReader, ReadOptions};
pub use stream::{RdbStream, RdbSummary};

pub(crate) use codes::{
    OP_FUNCTION_PRE_GA, OP_FUNCTION2, TYPE_ARRAY, TYPE_PATH_HASH, VERSION_VALKEY,
    VERSION_VALKEY_MAX, type_in,
};
pub(crate) use decode::{Decoded, Scratch, decode_value};
pub(crate) use encode::{Sink, encode_value, push_string, put_typed_value};
pub(crate) use source::Source;
