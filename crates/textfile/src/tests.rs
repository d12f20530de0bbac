//! Each way to save a text gives the same lines, and no malformed line shows its password.

use std::io::Read;

use crate::*;

fn utf16(text: &str, order: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(order).collect()
}

fn streamed(bytes: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    let slow = std::io::BufReader::with_capacity(1, bytes);
    decode_stream(slow).unwrap().read_to_end(&mut out).unwrap();
    out
}

#[test]
fn encodings_and_line_endings_give_the_same_text() {
    for clean in ["# it's 포트\nport 1 # don't\n\n  dir \"😀\"\n", "\nport 1\n"] {
        for (ending, bom) in
            ["\n", "\r\n", "\r", "\r\r\n"].iter().flat_map(|e| [(e, ""), (e, "\u{feff}")])
        {
            let text = format!("{bom}{}", clean.replace('\n', ending));
            let wide = [u16::to_le_bytes, u16::to_be_bytes].map(|order| utf16(&text, order));
            for saved in wide.into_iter().filter(|_| !bom.is_empty()).chain([text.into()]) {
                assert_eq!(decode(&saved).unwrap(), clean.as_bytes(), "{saved:?}");
                assert_eq!(lines(&streamed(&saved)), lines(clean.as_bytes()), "{saved:?}");
            }
        }
    }
}

#[test]
fn values_are_not_changed() {
    for text in [&b"requirepass \"a\rb\"\n"[..], b"replicaof host\r 1\n", b"dir \xe4\xa0\n"] {
        assert_eq!(decode(text).unwrap(), text);
    }
    let resp = b"*1\r\n$7\r\n\xef\xbb\xbf\r\0\xff\xfe\r\n";
    assert_eq!(streamed(resp), resp);
    assert_eq!(repair("a\u{a0}“b” \"\u{a0}“\"".as_bytes()), "a \"b\" \"\u{a0}“\"".as_bytes());
}

#[test]
fn utf16_without_a_mark_is_refused() {
    for order in [u16::to_le_bytes, u16::to_be_bytes] {
        for wide in ["port 1\n", "\nport 1\n"].map(|text| utf16(text, order)) {
            assert!(decode_stream(&wide[..]).is_err_and(|it| it.to_string().contains("UTF-16")));
        }
        let appended = [&b"hz 1\n"[..], &utf16("port 1\n", order)].concat();
        let error = decode(&appended).unwrap_err().to_string();
        assert!(error.starts_with("line 2") && error.contains("UTF-16"), "{error}");
    }
}

#[test]
fn malformed_lines_do_not_show_passwords() {
    for line in [
        "requirepass a plum",
        "REQUIREPASS=plum",
        "requirepassplum",
        "requirepsas plum",
        "requirepas\u{a0}plum",
        "require pass plum",
        "port 1requirepass plum",
        "master-auth: plum",
        "sentinel auth_pass m plum",
        "sentinel auth–pass m plum",
        "sentinel \"auth-pass\" \"plum",
        "usr a >plum",
        "user a on plum",
        "user a on #plum",
        "user a >big plum",
        "replicaof redis://:plum@host",
        "REDIS_PASSWORD=plum",
    ] {
        let shown = String::from_utf8(redact(line.as_bytes())).unwrap();
        assert!(!shown.contains("plum") && shown.ends_with(" (redacted)"), "{shown}");
    }
    for line in ["port x", "tls-auth-clients maybe", "user a on nopass +nosuch", "requirepass"] {
        assert_eq!(redact(line.as_bytes()), line.as_bytes());
    }
}
