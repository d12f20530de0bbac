//! Both sides of the exchange, and what a stranger can make of it.

use super::*;

fn challenge(password: &str, seed: u8) -> Challenge {
    Challenge::new(b"app", password.as_bytes(), "10.0.0.3:6380".parse().unwrap(), &[seed; 32])
}

fn answer(arguments: &[Vec<u8>; 3], passwords: &[&str], is_required: bool) -> Option<String> {
    let hashes = Vec::from_iter(passwords.iter().map(|it| stdx::password_hash(it.as_bytes())));
    Request::parse(arguments.each_ref().map(Vec::as_slice))?.answer(&hashes, is_required, &[9; 32])
}

#[test]
fn a_machine_proves_each_valid_password_and_no_other() {
    for (password, verdict) in [
        ("old", Verdict::Proven { is_required: true }),
        ("new", Verdict::Proven { is_required: true }),
        ("other", Verdict::Mismatch),
    ] {
        let challenge = challenge(password, 1);
        let reply = answer(&challenge.arguments(), &["old", "new"], true).unwrap();
        assert_eq!(challenge.check(reply.as_bytes()), verdict, "{password}");
    }
}

#[test]
fn an_unknown_user_gets_the_answer_of_a_wrong_password() {
    let challenge = challenge("secret", 1);
    let [unknown, wrong] =
        [&[][..], &["other"]].map(|it| answer(&challenge.arguments(), it, false).unwrap());
    assert_eq!(unknown.len(), wrong.len());
    assert_eq!(challenge.check(unknown.as_bytes()), Verdict::Mismatch);
}

#[test]
fn a_recorded_altered_or_reflected_answer_proves_nothing() {
    let first = challenge("secret", 1);
    let reply = answer(&first.arguments(), &["secret"], true).unwrap();
    assert_eq!(challenge("secret", 2).check(reply.as_bytes()), Verdict::Mismatch);
    assert_eq!(first.check(reply.replacen('1', "0", 1).as_bytes()), Verdict::Mismatch);

    let [user, message, _] = first.arguments();
    let elsewhere = [user, message.clone(), b"10.0.0.1:6380".to_vec()];
    let relayed = answer(&elsewhere, &["secret"], true).unwrap();
    assert_eq!(first.check(relayed.as_bytes()), Verdict::Mismatch);

    let mac = reply.rsplit(':').next().unwrap();
    let reflected = format!("PROOF 1 {}:{mac}", String::from_utf8(message).unwrap());
    assert_eq!(first.check(reflected.as_bytes()), Verdict::Mismatch);
}

#[test]
fn other_replies_and_requests_are_told_apart() {
    let challenge = challenge("secret", 1);
    assert_eq!(challenge.check(OPEN.as_bytes()), Verdict::Open);
    for reply in ["OK", "ERR unknown command", "", "PROOF", "PROOF é "] {
        assert_eq!(challenge.check(reply.as_bytes()), Verdict::Unsupported(reply.into()));
    }
    let [user, message, dialled] = challenge.arguments();
    for bad in [&b""[..], b"41", b"zz", &message[..64]] {
        assert_eq!(answer(&[user.clone(), bad.into(), dialled.clone()], &["secret"], true), None);
    }
    assert_eq!(answer(&[user, message, b"nowhere".into()], &["secret"], true), None);
}
