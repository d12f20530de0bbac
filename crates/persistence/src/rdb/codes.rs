//! The numbers of the RDB format.
//!
//! Source: redis 7.0 to 7.4 `rdb.h`, valkey 9.0 `rdb.h`; the project's fact sheet on RDB; what redis-server 8.6 and 8.8 write;
//! the `rdb.h` of Valkey 9.2 and later; for Redis 8.10, see `template.rs`.

/// The version that is written unless a caller asks for another: what Redis 7.0 loads.
pub const VERSION_DEFAULT: u32 = 10;
/// The highest version that is written.
pub const VERSION_WRITE_MAX: u32 = VERSION_EXTENDED_STREAMS;
/// From this version on streams may have the state of XNACK and XADD IDMP.
pub const VERSION_EXTENDED_STREAMS: u32 = 14;
/// The highest version of Redis whose records are known.
pub const VERSION_READ_MAX: u32 = VERSION_TEMPLATES;
/// The highest version of Redis that has been tested with a real server.
pub(crate) const VERSION_STRICT_MAX: u32 = 14;
/// From this version on hashes may share their field names.
pub(crate) const VERSION_TEMPLATES: u32 = 15;
/// From this version on a checksum follows the end.
pub(crate) const VERSION_CHECKSUM: u32 = 5;
/// From this version on sets may be listpacks.
pub(crate) const VERSION_SET_LISTPACK: u32 = 11;
/// From this version on fields of hashes may have times.
pub const VERSION_FIELD_TIMES: u32 = 12;
/// From this version on streams say when a consumer was active.
pub(crate) const VERSION_STREAM_3: u32 = 11;

/// The version of Valkey 9.0: the forms of version 11, and [`TYPE_HASH_VALKEY`]. Valkey leaves the lower ones to Redis.
pub(crate) const VERSION_VALKEY: u32 = 80;
/// The version of Valkey 9.2, which adds only [`TYPE_PATH_HASH`].
pub(crate) const VERSION_VALKEY_MAX: u32 = 81;

pub(crate) const MAGIC: &[u8; 5] = b"REDIS";
/// How files of [`VERSION_VALKEY`] begin; three digits follow.
pub(crate) const MAGIC_VALKEY: &[u8; 6] = b"VALKEY";
/// How a file begins that Valkey has compressed as a whole.
pub(crate) const MAGIC_COMPRESSED: &[u8; 3] = b"VCS";

/// Whether a file is an RDB, by its first five bytes, which are read.
pub fn begins_rdb(file: &mut impl std::io::Read) -> std::io::Result<bool> {
    let mut start = [0; 5];
    match file.read_exact(&mut start) {
        Err(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => Ok(false),
        read => read.map(|()| {
            &start == MAGIC
                || MAGIC_VALKEY.starts_with(&start)
                || start.starts_with(MAGIC_COMPRESSED)
        }),
    }
}

pub(crate) const OP_HASH_TEMPLATE: u8 = 242;
pub(crate) const OP_SLOT_IMPORT: u8 = 243;
/// The same number in files of Redis: data that a module has attached to a key.
pub(crate) const OP_KEY_META: u8 = 243;
pub(crate) const OP_SLOT_INFO: u8 = 244;
pub(crate) const OP_FUNCTION2: u8 = 245;
pub(crate) const OP_FUNCTION_PRE_GA: u8 = 246;
pub(crate) const OP_MODULE_AUX: u8 = 247;
pub(crate) const OP_IDLE: u8 = 248;
pub(crate) const OP_FREQ: u8 = 249;
pub(crate) const OP_AUX: u8 = 250;
pub(crate) const OP_RESIZEDB: u8 = 251;
pub(crate) const OP_EXPIRETIME_MS: u8 = 252;
pub(crate) const OP_EXPIRETIME: u8 = 253;
pub(crate) const OP_SELECTDB: u8 = 254;
pub(crate) const OP_EOF: u8 = 255;

pub(crate) const TYPE_STRING: u8 = 0;
pub(crate) const TYPE_LIST: u8 = 1;
pub(crate) const TYPE_SET: u8 = 2;
pub(crate) const TYPE_ZSET: u8 = 3;
pub(crate) const TYPE_HASH: u8 = 4;
pub(crate) const TYPE_ZSET_2: u8 = 5;
pub(crate) const TYPE_MODULE_PRE_GA: u8 = 6;
pub(crate) const TYPE_MODULE_2: u8 = 7;
pub(crate) const TYPE_HASH_ZIPMAP: u8 = 9;
pub(crate) const TYPE_LIST_ZIPLIST: u8 = 10;
pub(crate) const TYPE_SET_INTSET: u8 = 11;
pub(crate) const TYPE_ZSET_ZIPLIST: u8 = 12;
pub(crate) const TYPE_HASH_ZIPLIST: u8 = 13;
pub(crate) const TYPE_LIST_QUICKLIST: u8 = 14;
pub(crate) const TYPE_STREAM: u8 = 15;
pub(crate) const TYPE_HASH_LISTPACK: u8 = 16;
pub(crate) const TYPE_ZSET_LISTPACK: u8 = 17;
pub(crate) const TYPE_LIST_QUICKLIST_2: u8 = 18;
pub(crate) const TYPE_STREAM_2: u8 = 19;
pub(crate) const TYPE_SET_LISTPACK: u8 = 20;
pub(crate) const TYPE_STREAM_3: u8 = 21;
pub(crate) const TYPE_HASH_METADATA_PRE_GA: u8 = 22;
pub(crate) const TYPE_HASH_LISTPACK_EX_PRE_GA: u8 = 23;
pub(crate) const TYPE_HASH_METADATA: u8 = 24;
pub(crate) const TYPE_HASH_LISTPACK_EX: u8 = 25;
pub(crate) const TYPE_STREAM_4: u8 = 26;
pub(crate) const TYPE_STREAM_5: u8 = 27;
pub(crate) const TYPE_ARRAY: u8 = 28;
pub(crate) const TYPE_TEMPLATE_LISTPACK: u8 = 29;
pub(crate) const TYPE_TEMPLATE_LISTPACK_REF: u8 = 30;
pub(crate) const TYPE_TEMPLATE_ARRAY: u8 = 31;
pub(crate) const TYPE_TEMPLATE_ARRAY_REF: u8 = 32;
/// Types count up from 0, and opcodes down from 255. No version has come near this number from either side.
pub(crate) const TYPE_MAX: u8 = 127;
/// Hashes whose fields have times, as Valkey 9 writes them. In its files they have the number 22, which
/// is another form elsewhere ([`type_in`]); this one no file has.
pub(crate) const TYPE_HASH_VALKEY: u8 = 128;

/// The same for Valkey's 23 and 24.
pub(crate) const TYPE_PATH_HASH: u8 = 129;
pub(crate) const TYPE_SET_VALKEY: u8 = 130;

/// The type that a number stands for in files and payloads of this version, if any is known.
#[inline]
pub(crate) fn type_in(version: u32, code: u8) -> Option<u8> {
    match code {
        _ if code <= TYPE_STREAM_3 => Some(code),
        22 if version >= VERSION_VALKEY => Some(TYPE_HASH_VALKEY),
        23 if version >= VERSION_VALKEY => Some(TYPE_PATH_HASH),
        24 if version >= VERSION_VALKEY => Some(TYPE_SET_VALKEY),
        _ if version >= VERSION_VALKEY => None,
        ..=TYPE_ARRAY => Some(code),
        TYPE_TEMPLATE_LISTPACK..=TYPE_TEMPLATE_ARRAY_REF if version >= VERSION_TEMPLATES => {
            Some(code)
        }
        _ => None,
    }
}

/// The number that a type has in files.
pub(crate) fn code_in_file(code: u8) -> u8 {
    if code >= TYPE_HASH_VALKEY { code - TYPE_HASH_VALKEY + 22 } else { code }
}

/// Container kinds inside [`TYPE_LIST_QUICKLIST_2`].
pub(crate) const NODE_PLAIN: u64 = 1;
pub(crate) const NODE_PACKED: u64 = 2;

/// String encodings, the low six bits of a length byte that begins with two set bits.
pub(crate) const ENC_INT8: u8 = 0;
pub(crate) const ENC_INT16: u8 = 1;
pub(crate) const ENC_INT32: u8 = 2;
pub(crate) const ENC_LZF: u8 = 3;

/// The name of a value type, as `redis-check-rdb` prints it; `None` for a number that no version
/// of Redis gave out.
pub fn type_name(code: u8) -> Option<&'static str> {
    Some(match code {
        TYPE_STRING => "string",
        TYPE_LIST => "list-linked",
        TYPE_SET => "set-hashtable",
        TYPE_ZSET => "zset-v1",
        TYPE_HASH => "hash-hashtable",
        TYPE_ZSET_2 => "zset-v2",
        TYPE_MODULE_PRE_GA => "module-pre-release",
        TYPE_MODULE_2 => "module-value",
        TYPE_HASH_ZIPMAP => "hash-zipmap",
        TYPE_LIST_ZIPLIST => "list-ziplist",
        TYPE_SET_INTSET => "set-intset",
        TYPE_ZSET_ZIPLIST => "zset-ziplist",
        TYPE_HASH_ZIPLIST => "hash-ziplist",
        TYPE_LIST_QUICKLIST => "quicklist",
        TYPE_STREAM => "stream",
        TYPE_HASH_LISTPACK => "hash-listpack",
        TYPE_ZSET_LISTPACK => "zset-listpack",
        TYPE_LIST_QUICKLIST_2 => "quicklist-v2",
        TYPE_STREAM_2 => "stream-v2",
        TYPE_SET_LISTPACK => "set-listpack",
        TYPE_STREAM_3 => "stream-v3",
        TYPE_STREAM_4 => "stream-v4",
        TYPE_STREAM_5 => "stream-v5",
        TYPE_ARRAY => "array",
        TYPE_HASH_METADATA_PRE_GA => "hash-hashtable-md-pre-release",
        TYPE_HASH_LISTPACK_EX_PRE_GA => "hash-listpack-md-pre-release",
        TYPE_HASH_METADATA => "hash-hashtable-md",
        TYPE_HASH_LISTPACK_EX => "hash-listpack-md",
        TYPE_TEMPLATE_LISTPACK => "hash-template-listpack",
        TYPE_TEMPLATE_LISTPACK_REF => "hash-template-listpack-ref",
        TYPE_TEMPLATE_ARRAY => "hash-template-array",
        TYPE_TEMPLATE_ARRAY_REF => "hash-template-array-ref",
        TYPE_HASH_VALKEY => "hash-v2",
        TYPE_PATH_HASH => "path-hash",
        TYPE_SET_VALKEY => "set-with-member-expiry",
        _ => return None,
    })
}
