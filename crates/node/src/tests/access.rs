//! Members' logins, proofs, the sentinels' channels and announced addresses, as clients meet them.

use crate::clients::info::ClientInfo;
use crate::testkit::Kit;
use crate::{ProofScope, Session};
use proof::{Challenge, Verdict};
use std::sync::atomic::Ordering::Relaxed;

fn accept(kit: &Kit, secrets: &[&str]) {
    let hashes = secrets.iter().map(|secret| acl::hash(secret.as_bytes())).collect();
    kit.node.access.become_machine();
    kit.node.access.set_member_logins(&[("__member-1".into(), hashes)].into());
}

#[test]
fn a_retired_secret_ends_its_own_connections_and_no_others() {
    let mut kit = Kit::default();
    accept(&kit, &["old", "new"]);
    let (mut old, mut new) = (kit.connect(), kit.connect());
    assert_eq!(kit.line_of(&mut old, "auth __member-1 old"), "+OK");
    assert_eq!(kit.line_of(&mut new, "auth __member-1 new"), "+OK");
    accept(&kit, &["new", "old"]);
    assert!(!old.info.killed.load(Relaxed));
    accept(&kit, &["new"]);
    assert_eq!([&old, &new].map(|it| it.info.killed.load(Relaxed)), [true, false]);
    assert!(kit.line("auth __member-1 old").starts_with("-WRONGPASS"));
    assert_eq!(kit.line_of(&mut new, "ping"), "+PONG");
}

#[test]
fn only_the_connections_of_a_removed_password_end_with_its_overlap() {
    let mut kit = Kit::default();
    assert_eq!(kit.line("acl setuser app on >old >kept >other +@all"), "+OK");
    let sessions = ["old", "kept", "other"].map(|password| {
        let mut session = kit.connect();
        assert_eq!(kit.line_of(&mut session, &format!("auth app {password}")), "+OK");
        session
    });
    assert_eq!(kit.line("acl setuser app <old <other"), "+OK");
    kit.node.access.end_logins(b"app", &[acl::hash(b"old"), acl::hash(b"kept")]);
    assert_eq!(sessions.map(|it| it.info.killed.load(Relaxed)), [true, false, false]);
}

#[test]
fn protected_mode_lets_only_passwords_into_a_machine() {
    let mut kit = Kit::new(|config| config.protected_mode = true);
    accept(&kit, &["secret"]);
    let client = ClientInfo::new(99, 0, "192.0.2.1:9".into(), "192.0.2.2:1".into(), 9, false, 0);
    let mut remote = Session::accept(client.into(), &kit.node.access);
    for (line, reply) in [
        ("ping", "-NOAUTH"),
        ("auth default x", "-DENIED"),
        ("hello 3 auth default x", "-DENIED"),
        ("auth __member-1 secret", "+OK"),
        ("ping", "+PONG"),
        ("reset", "+RESET"),
        ("ping", "-NOAUTH"),
    ] {
        assert!(kit.line_of(&mut remote, line).starts_with(reply), "{line}");
    }
    assert_eq!(kit.line("acl setuser default >pw"), "+OK");
    assert_eq!(kit.line_of(&mut remote, "auth pw"), "+OK");
}

fn ask(kit: &mut Kit, user: &str, password: &str, dialled: &str) -> Verdict {
    let challenge =
        Challenge::new(user.as_bytes(), password.as_bytes(), dialled.parse().unwrap(), b"1");
    let mut caller = kit.connect();
    let line = String::from_utf8(challenge.command().join(&b' ')).unwrap();
    let reply = kit.line_of(&mut caller, &line);
    assert!(!caller.authenticated);
    challenge.check(&reply.as_bytes()[1..])
}

#[test]
fn a_machine_proves_the_valid_logins_at_its_own_address() {
    const OWN: &str = "10.0.0.1:6380";
    let mut kit = Kit::default();
    for line in ["setuser default >group", "setuser left off >pw", "setuser open on nopass"] {
        assert_eq!(kit.line(&format!("acl {line}")), "+OK");
    }
    assert!(matches!(ask(&mut kit, "default", "group", OWN), Verdict::Unsupported(_)));

    kit.node.access.become_machine();
    kit.node.access.set_member_logins(&[("__member-1".into(), vec![acl::hash(b"secret")])].into());
    assert_eq!(ask(&mut kit, "default", "group", OWN), Verdict::Proven { is_required: false });

    kit.node.access.require_proofs();
    kit.node.access.set_proof_scope(ProofScope {
        lookup_hash: Some(acl::hash(b"lookup")),
        foreign: ["10.0.0.3:6380".parse().unwrap()].into(),
    });
    let proven = Verdict::Proven { is_required: true };
    for (user, password, verdict) in [
        ("default", "group", proven.clone()),
        ("default", "lookup", proven.clone()),
        ("__member-1", "secret", proven),
        ("__member-1", "group", Verdict::Mismatch),
        ("__member-2", "secret", Verdict::Mismatch),
        ("left", "pw", Verdict::Mismatch),
        ("open", "any", Verdict::Open),
    ] {
        assert_eq!(ask(&mut kit, user, password, OWN), verdict, "{user} {password}");
    }
    let relayed = ask(&mut kit, "default", "group", "10.0.0.3:6380");
    assert!(matches!(relayed, Verdict::Unsupported(why) if why.starts_with("WRONGNODE")));
}

const APPLICATION: &str = "~* &* +@all -@admin";
const DENIED: &str = "-NOPERM No permissions to access a channel";

fn login(kit: &mut Kit, rules: &str) -> Session {
    assert_eq!(kit.line(&format!("acl setuser u reset on >pw {rules}")), "+OK");
    let mut session = kit.connect();
    assert_eq!(kit.line_of(&mut session, "hello 2 auth u pw setname sentinel-x-cmd")[..1], *"*");
    session
}

#[test]
fn a_name_counts_only_while_the_user_may_change_roles() {
    let mut kit = Kit::default();
    let session = login(&mut kit, APPLICATION);
    assert!(!session.info.is_sentinel());
    for (change, expected) in [("+slaveof", true), ("-slaveof", false), ("+replicaof", true)] {
        assert_eq!(kit.line(&format!("acl setuser u {change}")), "+OK");
        assert_eq!(session.info.is_sentinel(), expected, "{change}");
    }
}

#[test]
fn an_application_cannot_use_the_sentinels_channels() {
    let mut kit = Kit::default();
    let mut session = login(&mut kit, APPLICATION);
    for line in [
        "publish __sentinel__:hello x",
        "publish __sentinel__:handover:abc x",
        "subscribe news __sentinel__:handover:abc",
    ] {
        assert_eq!(kit.line_of(&mut session, line), DENIED, "{line}");
    }
    let script = "return redis.call('publish', '__sentinel__:hello', 'x')";
    let reply = kit.run(&mut session, &["eval", script, "0"]);
    assert!(reply.starts_with(b"-ERR ACL failure in script"), "{}", reply.escape_ascii());
    assert_eq!(kit.line_of(&mut session, "publish __sentinel__:other x"), ":0");
    assert!(kit.line_of(&mut session, "subscribe __sentinel__:hello").starts_with("*3"));
}

#[test]
fn a_sentinels_user_can() {
    let mut kit = Kit::default();
    let mut session = login(&mut kit, "&__sentinel__:* +slaveof +publish +subscribe");
    assert_eq!(kit.line_of(&mut session, "publish __sentinel__:hello x"), ":0");
    assert!(kit.line_of(&mut session, "subscribe __sentinel__:handover:abc").starts_with("*3"));
}

const EVERYBODY: &str = "o client-net 0.0.0.0/0 o client-net ::/0";

fn kit(rules: &str) -> Kit {
    let mut kit = Kit::default();
    let set: [&[u8]; 4] = [b"config", b"set", b"announce-view", rules.as_bytes()];
    let mut session = kit.connect();
    assert_eq!(kit.run(&mut session, &set), b"+OK\r\n");
    kit
}

fn client(addr: &str, laddr: &str, unix: bool) -> ClientInfo {
    ClientInfo::new(77, 0, addr.into(), laddr.into(), 9, unix, 0)
}

#[test]
fn what_speaks_for_the_group_sees_the_ordinary_addresses() {
    let kit = kit(EVERYBODY);
    type Mark = fn(&ClientInfo);
    let marks: [(&str, Mark); 5] = [
        ("a sentinel's name", |c| {
            crate::base::lock(&c.names).name = "sentinel-0123abcd-cmd".into();
        }),
        ("a vote, a hello", |c| c.sentinel.store(true, Relaxed)),
        ("a replica", |c| c.replica.store(true, Relaxed)),
        ("our master", |c| c.master.store(true, Relaxed)),
        ("nothing", |_| {}),
    ];
    for (what, mark) in marks {
        for addr in ["10.0.0.9:5555", "[fd00::9]:5555"] {
            let client = client(addr, "10.0.0.1:6379", false);
            crate::base::lock(&client.names).login = Some(kit.node.access.default_user());
            mark(&client);
            let expected = (what == "nothing").then_some("o");
            assert_eq!(kit.node.access.view_of(&client).as_deref(), expected, "{what} {addr}");
        }
    }
}

#[test]
fn a_unix_socket_has_no_network_but_a_user() {
    let kit = kit(&format!("{EVERYBODY} o listener 6379 mine user default"));
    let socket = client("/run/redis.sock:0", "/run/redis.sock:0", true);
    assert_eq!(kit.node.access.view_of(&socket).as_deref(), Some("mine"));
    let tcp = client("10.0.0.9:1", "10.0.0.1:6379", false);
    assert_eq!(kit.node.access.view_of(&tcp).as_deref(), Some("o"));
    assert_eq!(Kit::default().node.access.view_of(&tcp), None, "without rules");
}

#[test]
fn a_name_or_a_channel_does_not_change_an_applications_view() {
    let mut kit = kit("o user app");
    assert_eq!(kit.line("acl setuser app on >pw &* +@all -@admin"), "+OK");
    let mut session = kit.connect();
    kit.line_of(&mut session, "hello 2 auth app pw setname sentinel-x-pubsub");
    kit.line_of(&mut session, "subscribe __sentinel__:hello");
    assert_eq!(kit.node.access.view_of(&session.info).as_deref(), Some("o"));
}

#[test]
fn who_listens_to_hellos_is_a_sentinel() {
    let mut kit = kit("o user default");
    let mut session = kit.connect();
    assert_eq!(kit.node.access.view_of(&session.info).as_deref(), Some("o"));
    kit.line_of(&mut session, "subscribe news");
    assert_eq!(kit.node.access.view_of(&session.info).as_deref(), Some("o"));
    kit.line_of(&mut session, "subscribe __sentinel__:hello");
    assert_eq!(kit.node.access.view_of(&session.info), None);
}

#[test]
fn info_states_the_own_addresses() {
    let mut kit = kit("o address 127.0.0.1:36379 user nobody");
    assert!(kit.text("info replication").contains("announced_views:o=127.0.0.1:36379\r\n"));
    assert!(!Kit::default().text("info").contains("announced_views"));
}
