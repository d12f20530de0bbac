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
    percent_encoding::percent_decode_str(text).collect()
}
