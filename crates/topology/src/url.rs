//! `redis://[[USER]:PASSWORD@]HOST[:PORT][/DB]`, and the same with `rediss`, `valkey` or `valkeys`.

/// The parts of such a URL.
pub struct Url<'a> {
    /// The scheme asks for TLS.
    pub is_tls: bool,
    /// `None` is the default user.
    pub user: Option<Vec<u8>>,
    /// `None` without a login.
    pub password: Option<Vec<u8>>,
    /// The host and port, as written.
    pub address: &'a str,
    /// What follows the first slash.
    pub path: &'a str,
}

impl Url<'_> {
    /// `None` for another scheme.
    pub fn parse(text: &str) -> Option<Url<'_>> {
        let (is_tls, rest) = match text.split_once("://")? {
            ("redis" | "valkey", rest) => (false, rest),
            ("rediss" | "valkeys", rest) => (true, rest),
            _ => return None,
        };
        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        let (login, address) = authority.rsplit_once('@').unzip();
        let (user, password) = login.map(|it| it.split_once(':').unwrap_or(("", it))).unzip();
        Some(Url {
            is_tls,
            user: user.filter(|user| !user.is_empty()).map(percent_decoded),
            password: password.map(percent_decoded),
            address: address.unwrap_or(authority),
            path,
        })
    }
}

fn percent_decoded(text: &str) -> Vec<u8> {
    let bytes = text.as_bytes();
    let hex = |at: usize| bytes.get(at).and_then(|b| char::from(*b).to_digit(16));
    let (mut out, mut at) = (Vec::with_capacity(bytes.len()), 0);
    while at < bytes.len() {
        match (bytes[at], hex(at + 1), hex(at + 2)) {
            (b'%', Some(high), Some(low)) => {
                out.push((high << 4 | low) as u8);
                at += 3;
            }
            (byte, ..) => {
                out.push(byte);
                at += 1;
            }
        }
    }
    out
}
