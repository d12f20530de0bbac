//! The login on the bus: however the bytes are split, only those after a member's whole login get through.
#![no_main]

use libfuzzer_sys::fuzz_target;
use server::bus::{Logins, Members, Received};
use std::sync::Arc;
use stdx::MonoMs;

struct OneMember;

impl Members for OneMember {
    fn own_login(&self) -> Vec<u8> {
        b"member secret".into()
    }

    fn challenge(&self, _: std::net::SocketAddr) -> Option<proof::Challenge> {
        None
    }

    fn hashes(&self, _: &[u8]) -> Vec<String> {
        Vec::new()
    }

    fn admits(&self, login: &[u8]) -> bool {
        login == self.own_login()
    }

    fn version(&self) -> u64 {
        0
    }
}

fuzz_target!(|data: &[u8]| {
    let Some((size, bytes)) = data.split_first() else { return };
    let (mut logins, mut passed) = (Logins::new(Arc::new(OneMember)), Vec::new());
    logins.opened(MonoMs(0), 1);
    for chunk in bytes.chunks(usize::from(*size) + 1) {
        if let Received::Messages(rest) | Received::Admitted(rest) = logins.receive(1, chunk) {
            passed.extend_from_slice(rest);
        }
    }
    let lines = bytes.split_inclusive(|byte| *byte == b'\n');
    let challenges: usize = lines.take_while(|it| it.starts_with(b"PROVE ")).map(<[u8]>::len).sum();
    let messages = bytes[challenges..].strip_prefix(&logins.greeting()[..]).unwrap_or_default();
    // A challenge is refused if more bytes come with it.
    assert!(passed == messages || (challenges > 0 && passed.is_empty()));
});
