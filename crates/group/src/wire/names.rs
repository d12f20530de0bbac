//! IDs, and the names that are made from them.

/// A random identifier.
pub type Id = u64;

/// An ID as people see it.
pub fn show_id(id: Id) -> String {
    format!("{id:016x}")
}

/// The name under which a machine logs in.
pub fn login_name(id: Id) -> String {
    format!("__member-{}", show_id(id))
}

/// Whether a user's name is that of a machine.
pub fn is_login_name(name: &[u8]) -> bool {
    name.starts_with(b"__member-")
}

/// The run ID of a machine's sentinel.
pub fn sentinel_id(id: Id) -> String {
    show_id(id).repeat(3)[..40].to_owned()
}

/// Whether a text is a SHA-256 as ACL rules write it.
pub fn is_hash(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

/// Whether a text can name a group in Sentinel's hellos and events.
pub fn is_name(text: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b".-_:".contains(&byte);
    (1..=255).contains(&text.len()) && text.bytes().all(is_plain)
}

/// Has the passwords and rights of the group's `default`, which on the Sentinel port may be open or have the sentinels' password.
pub const PASSWORD_USER: &str = "__default";

/// The field of a data node's INFO that has its machine's Sentinel port.
pub const PORT_FIELD: &str = "group_sentinel_port";

/// The field of SENTINEL MASTER that has the ID of the group's founder. INFO spells it with an underscore.
pub const FOUNDER_FIELD: &str = "group-founder";
