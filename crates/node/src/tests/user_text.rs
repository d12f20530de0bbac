//! Text from users and operators adds no line or field to the replies that are made of lines.

use super::cluster::{TWO, kit};
use crate::Message;
use crate::testkit::Kit;
use resp::Value;

/// The last one is what the checks for spaces let through.
const TEXTS: [&str; 4] = [
    "a\r\nforged:1\r\nb c",
    "a\nforged:1 b",
    "forged:1#,forged=1 b",
    "a\u{2028}forged:1\u{85}forged:2\x1cforged:3",
];

/// Lines as the most eager reader splits them.
#[track_caller]
fn check_lines(text: &str, is_sound: impl Fn(&str) -> bool) {
    for line in text.split(stdx::breaks_line).filter(|line| !line.is_empty()) {
        assert!(is_sound(line) && !line.starts_with("forged"), "{line:?}");
    }
}

fn check_info(kit: &mut Kit) {
    let is_name = |name: &str| !name.contains([' ', '#']) && !name.ends_with("_forged");
    let is_field = |line: &str| line.split_once(':').is_some_and(|(name, _)| is_name(name));
    check_lines(&kit.text("info everything"), |line| line.starts_with("# ") || is_field(line));
}

#[test]
fn no_directive_adds_a_line() {
    for mut kit in [Kit::default(), kit(TWO)] {
        let (mut session, is_cluster) = (kit.connect(), kit.node.slots.cluster.is_on());
        let Value::Array(pairs) = kit.value("config get *") else { panic!("a list") };
        let names = pairs.iter().step_by(2).filter_map(Value::as_str);
        let mut taken = 0;
        for name in names.filter(|name| *name != "requirepass") {
            for text in TEXTS {
                if kit.run(&mut session, &["config", "set", name, text]) != b"+OK\r\n" {
                    continue;
                }
                taken += 1;
                check_info(&mut kit);
                if is_cluster {
                    super::cluster::tick(&mut kit);
                    check_lines(&kit.text("cluster nodes"), |line| line.split(' ').count() == 9);
                    check_lines(&kit.text("cluster info"), |line| {
                        line.starts_with("cluster_") || line.starts_with("total_")
                    });
                }
            }
        }
        assert!(taken > 20, "{taken}");
    }
}

#[test]
fn an_error_counts_under_its_first_word() {
    let mut kit = Kit::default();
    let (mut session, long) = (kit.connect(), format!("{} b", "a".repeat(31)));
    for text in TEXTS.into_iter().chain([&*long]) {
        for kind in ["err", "ok"] {
            let script = format!("return {{{kind} = ARGV[1]}}");
            let reply = kit.run(&mut session, &["eval", &script, "0", text]);
            assert_eq!(reply.iter().filter(|byte| b"\r\n".contains(byte)).count(), 2, "{text:?}");
        }
    }
    assert_eq!(
        kit.text("info errorstats"),
        "# Errorstats\r\nerrorstat_ERR:count=2\r\nerrorstat_a:count=2\r\nerrorstat_forged_1_,forged=1:count=1\r\n"
    );
}

#[test]
fn no_name_adds_a_client_a_rule_or_a_monitored_command() {
    let (mut kit, mut logins) = (Kit::default(), 0);
    let mut monitor = kit.connect();
    kit.line_of(&mut monitor, "monitor");
    let fields = kit.text("client info").split(' ').count();
    for text in TEXTS {
        let mut session = kit.connect();
        let (keys, channels) = (format!("~{text}"), format!("&{text}"));
        for words in [
            &["client", "setname", text][..],
            &["client", "setinfo", "lib-name", text],
            &["client", "setinfo", "lib-ver", text],
            &["hello", "2", "setname", text],
            &["acl", "setuser", "other", &keys],
            &["acl", "setuser", "other", &channels],
            &["acl", "setuser", text, "on", ">word", "+@all"],
            &["auth", text, "wrong"],
            &["auth", text, "word"],
            &["get", text],
            &[text, text],
        ] {
            let (reply, mut parser) = (kit.run(&mut session, words), resp::ReplyParser::new());
            parser.feed(&reply);
            assert!(
                matches!(parser.next(), Ok(Some(_))) && parser.pending().is_empty(),
                "{words:?}"
            );
            logins += usize::from(words[0] == "auth" && reply == b"+OK\r\n");
        }
    }
    assert_eq!(logins, 1);
    let is_client = |line: &str| line.starts_with("id=") && line.split(' ').count() == fields;
    check_lines(&kit.text("client list"), is_client);
    for entry in kit.value("acl log").as_array().expect("a list") {
        let mut words = entry.as_array().expect("pairs").iter().map(Value::as_str);
        words.find(|word| *word == Some("client-info"));
        check_lines(words.next().flatten().expect("the client's line"), is_client);
    }
    // Each element is a line of an ACL file, which only a line feed ends.
    for user in kit.value("acl list").as_array().expect("a list") {
        assert!(!user.as_str().expect("text").contains(['\r', '\n']), "{user:?}");
    }
    let mut shown = String::new();
    for message in kit.messages() {
        if let Message::Push { bytes, .. } = message {
            shown += &String::from_utf8_lossy(&bytes);
        }
    }
    assert!(shown.contains("forged"));
    check_lines(&shown, |line| line.starts_with('+'));
    check_info(&mut kit);
}
