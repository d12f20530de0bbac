//! The hash slot of a key: a checksum that servers and clients of a cluster must agree on.

/// The number of hash slots.
pub const SLOTS: u16 = 16384;
/// How the stored keys of a pinned database begin. Its number and `}` follow.
pub const NUMBERED_PREFIX: &str = "{redoubt-db";
/// The whole prefix for database 0.
pub const PINNED_0_PREFIX: &str = "{redoubt-pin0}";
/// The client name with which a tool asks a node of a group with shards for the stored names of all databases.
pub const STORED_NAMES_CLIENT: &str = "redoubt-stored-names";
/// The console's client name. It asks for the same, and its commands do not count for HOTKEYS.
pub const CONSOLE_CLIENT: &str = "redoubt-console";

/// The slot that holds all keys of a pinned database.
pub fn pinned_slot(database: u16) -> u16 {
    match database {
        0 => key_hash_slot(PINNED_0_PREFIX.as_bytes()),
        _ => key_hash_slot(format!("{NUMBERED_PREFIX}{database}}}").as_bytes()),
    }
}

/// The cluster slot of a key, below 16384: CRC16 of it, or of the part between the first `{` and
/// the next `}`. Source: Redis Cluster specification, "Hash tags".
pub fn key_hash_slot(key: &[u8]) -> u16 {
    let tag = key.iter().position(|&b| b == b'{').and_then(|open| {
        let rest = &key[open + 1..];
        let close = rest.iter().position(|&b| b == b'}')?;
        (close > 0).then(|| &rest[..close])
    });
    crc16(tag.unwrap_or(key)) & 16383
}

/// CRC-16/XMODEM, as the cluster specification has it.
fn crc16(bytes: &[u8]) -> u16 {
    static TABLE: [u16; 256] = crc16_table();
    bytes.iter().fold(0, |crc: u16, &b| crc << 8 ^ TABLE[usize::from((crc >> 8) as u8 ^ b)])
}

const fn crc16_table() -> [u16; 256] {
    let mut table = [0u16; 256];
    let mut i = 0;
    while i < 256 {
        let mut crc = (i as u16) << 8;
        let mut bit = 0;
        while bit < 8 {
            crc = if crc & 0x8000 != 0 { crc << 1 ^ 0x1021 } else { crc << 1 };
            bit += 1;
        }
        table[i] = crc;
        i += 1;
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_are_those_of_the_specification() {
        assert_eq!(key_hash_slot(b"123456789"), 0x31c3);
        assert_eq!(key_hash_slot(b"{user1000}.following"), key_hash_slot(b"{user1000}.followers"));
        assert_eq!(key_hash_slot(b"foo{}{bar}"), crc16(b"foo{}{bar}") & 16383);
        assert_eq!(key_hash_slot(b"foo{{bar}}zap"), crc16(b"{bar") & 16383);
    }
}
