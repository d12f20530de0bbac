//! The rules of one node. Groups are tested in the simulator and end to end.

use crate::testkit::Kit;
use crate::{Next, StreamApplier, lock};
use config::Config;
use settings::{Image, MAGIC};

fn start(saved: Option<Image>, change: impl FnOnce(&mut Config)) -> Kit {
    let kit = Kit::new(|config| {
        config.group_settings = true;
        change(config);
    });
    kit.node.access.note_configured();
    kit.node.start_group_settings(saved);
    kit
}

fn saved(kit: &Kit) -> Image {
    Image::parse(&lock(&kit.notes).group_settings).unwrap()
}

fn image_after(lines: &[&str]) -> Image {
    let mut kit = start(None, |_| {});
    for line in lines {
        let reply = kit.line(line);
        assert!(!reply.starts_with('-'), "{line}: {reply}");
    }
    saved(&kit)
}

/// A replica that has never reached its master.
fn replica(saved: Image) -> Kit {
    let kit = start(Some(saved), |_| {});
    kit.start_as_replica();
    kit
}

fn feed(kit: &mut Kit, image: &Image) -> Option<String> {
    let mut bytes = Vec::new();
    resp::encode_command(&mut bytes, &[&b"PING"[..], &[MAGIC, &image.to_line()].concat()]);
    let mut applier = StreamApplier::new(&kit.node, String::new(), 0, 0, 0);
    applier.feed(&kit.node, &mut kit.worker, &bytes).unwrap();
    applier.settings_error
}

#[test]
fn the_file_outranks_the_configuration_and_holds_no_password() {
    let image = image_after(&[
        "acl setuser \"b\\xffb\" on >hunter2 %R~ab* (+get ~x)",
        "config set maxmemory 10% loglevel debug requirepass hunter3",
    ]);
    assert!(!String::from_utf8(image.to_file()).unwrap().contains("hunter"));
    assert_eq!(Vec::from_iter(image.directives.clone()), [("maxmemory".into(), b"10%".to_vec())]);
    let mut kit = start(Some(image), |config| config.requirepass = b"old".to_vec().into());
    assert!(kit.line("auth old").starts_with("-WRONGPASS"));
    assert_eq!(kit.line("auth hunter3"), "+OK");
    assert_eq!(kit.line("acl dryrun \"b\\xffb\" get x"), "+OK");
    assert!(kit.line("info server").contains("users_unsaved:0 settings_unsaved:0"));
}

#[test]
fn a_change_that_cannot_be_saved_changes_nothing() {
    let mut kit = start(None, |_| {});
    lock(&kit.notes).disk_error = Some("No space left on device".into());
    for line in ["acl setuser a on", "config set loglevel debug maxmemory 1gb requirepass x"] {
        assert!(kit.line(line).starts_with("-MISCONF Nothing was changed"), "{line}");
    }
    assert_eq!(kit.line("acl users"), "*1 $7 default");
    assert!(kit.node.access.is_open());
    assert!(kit.line("info server").contains("settings_unsaved:0"));
    assert_eq!(kit.line("config get maxmemory"), "*2 $9 maxmemory $1 0");
}

#[test]
fn bad_input_changes_nothing() {
    let mut kit = start(None, |_| {});
    let huge = format!("acl setuser a ~{}", "x".repeat(1 << 20));
    for line in [
        "config set maxmemory 1gb timeout x",
        "config set maxmemory 1gb timeout",
        "acl setuser a on +nothing",
        &huge,
    ] {
        assert!(kit.line(line).starts_with("-ERR"));
    }
    assert_eq!(kit.node.access.group_settings.stamp(), [0; 3]);
}

#[test]
fn a_repeated_change_is_not_saved_again() {
    let line = "config set notify-keyspace-events KEA";
    assert_eq!(image_after(&[line, line, "acl deluser nobody"]).stamp, [0, 0, 1]);
}

#[test]
fn a_replica_takes_only_newer_images_from_the_stream() {
    let granted = image_after(&["acl setuser a on", "config set timeout 5"]);
    let revoked = Image { stamp: [0, 0, 3], ..image_after(&["acl deluser a"]) };
    let mut kit = replica(granted.clone());
    lock(&kit.notes).disk_error = Some("full".into());
    assert!(feed(&mut kit, &revoked).is_some());
    lock(&kit.notes).disk_error = None;
    assert_eq!((feed(&mut kit, &revoked), feed(&mut kit, &granted)), (None, None));
    assert!(saved(&kit) == revoked && kit.node.access.find(b"a").is_none());
    assert_eq!(kit.node.base.settings().config.timeout, 0, "the configured value is back");
}

#[test]
fn a_later_releases_rules_never_widen_a_user() {
    let mut image = image_after(&["acl setuser a on"]);
    image.users.insert(b"a".into(), b"on nopass +@all -new-command".into());
    image.users.insert(b"b".into(), b"on nopass +@all new-restriction".into());
    image.directives.insert("port".into(), b"1".into());
    let mut kit = start(Some(image.clone()), |_| {});
    assert_eq!(kit.line("acl setuser c on"), "+OK");
    assert_eq!(
        (kit.node.base.settings().config.port, &saved(&kit).directives),
        (6379, &image.directives)
    );
    assert!(kit.line("auth b x").starts_with("-WRONGPASS"));
    assert_eq!(kit.line("auth a x"), "+OK");
}

#[test]
fn a_waiting_node_lets_only_peers_in_and_shows_them_no_data() {
    let users = [
        "acl setuser app on >a ~* +@all",
        "acl setuser watch on >w +@all",
        "config set requirepass d",
    ];
    let mut kit = replica(image_after(&users));
    kit.line("auth app a");
    assert!(matches!(kit.next, Next::Hold(_)));
    kit.advance(2000);
    for line in ["auth app a", "hello 3 setname auth auth app a", "auth unknown x"] {
        assert!(kit.line(line).starts_with("-LOADING"), "{line}");
    }
    for line in ["auth watch w", "auth d", "config set masterauth new"] {
        assert_eq!(kit.line(line), "+OK", "{line}");
    }
    assert_eq!(kit.line("publish __sentinel__:hello x"), ":0");
    for line in [
        "get k",
        "scan 0",
        "eval 'return 1' 0",
        "psubscribe *",
        "monitor",
        "acl setuser x on",
        "config set timeout 1",
    ] {
        assert!(kit.line(line).starts_with("-LOADING"), "{line}");
    }
}

#[test]
fn an_early_login_ends_if_it_was_revoked() {
    let mut kit = replica(image_after(&["config set requirepass old"]));
    assert_eq!(kit.line("auth old"), "+OK");
    assert_eq!(
        feed(&mut kit, &image_after(&["acl deluser x", "config set requirepass new"])),
        None
    );
    kit.node.ha.repl().set_upstream(kit.worker.now.mono(), replication::Upstream::Up);
    assert!(kit.line("get k").starts_with("-NOAUTH"));
    assert_eq!((kit.line("auth new"), kit.line("get k")), ("+OK".into(), "$-1".into()));
}

#[test]
fn hashes_go_only_to_users_who_may_replicate() {
    let mut kit = start(None, |_| {});
    assert!(kit.line("replconf group-settings 1").starts_with("+redoubt-settings 1 "));
    assert_eq!(kit.line("acl setuser watch on nopass +replconf"), "+OK");
    assert!(kit.line("psync ? -1").starts_with("-LOADING"), "the image has changed since");
    assert_eq!(kit.line("auth watch x"), "+OK");
    assert!(kit.line("replconf group-settings 1").starts_with("-NOPERM"));
}

#[test]
fn a_damaged_file_is_refused() {
    let text = image_after(&["acl setuser end on"]).to_file();
    assert!((0..text.len() - 1).all(|end| Image::parse(&text[..end]).is_err()));
    let later = String::from_utf8(text).unwrap().replacen(" 1\n", " 2\n", 1);
    assert_eq!(
        Image::parse(later.as_bytes()).err().unwrap(),
        "it has format 2, and this release reads 1"
    );
    super::fuzz(b"user \"\\x00\\n\" '' set a \"\\\"\"");
}

#[test]
fn info_tells_what_a_restart_would_undo() {
    let mut kit = Kit::default();
    kit.node.access.note_configured();
    let fields = |kit: &mut Kit| {
        let info = kit.line("info server");
        info[info.find("users_digest").unwrap()..]
            .split(' ')
            .take(5)
            .map(str::to_owned)
            .collect::<Vec<_>>()
    };
    let before = fields(&mut kit);
    kit.line("config set maxmemory 1gb loglevel debug");
    kit.line("acl setuser a on");
    let changed = fields(&mut kit);
    assert!(changed[0] != before[0] && changed[1] != before[1]);
    assert_eq!(
        changed[2..],
        ["users_unsaved:1", "settings_unsaved:2", "settings_unsaved_names:loglevel,maxmemory"]
    );
    assert_eq!(kit.line("config rewrite"), "+OK");
    assert_eq!(fields(&mut kit), [&changed[..2], &before[2..]].concat());
}

#[test]
fn forced_users_apply_without_a_stamp_until_the_next_image() {
    let mut kit = start(None, |_| {});
    assert_eq!(kit.line("acl setuser a on"), "+OK");
    let mut kept = Image::clone(&kit.node.access.group_settings.image().unwrap());
    let mut revoked = kept.clone();
    revoked.users.remove(&b"a"[..]);
    revoked.stamp[2] += 1;
    let node = &kit.node;
    assert!(node.access.group_settings.force_users(node, &revoked));
    assert!(node.access.find(b"a").is_none() && node.access.group_settings.stamp() == kept.stamp);
    kept.stamp[2] += 2;
    node.access.group_settings.install(node, kept, 0).unwrap();
    assert!(node.access.find(b"a").is_some() && !node.access.group_settings.has_forced_users());
}
