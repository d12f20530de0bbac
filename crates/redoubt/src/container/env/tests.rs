//! Tables: variables in, lines out.

use super::{Environment, SENTINEL_DIRECTIVES, all_variables, monitored};

fn environment(vars: &[(&str, &str)]) -> Result<Environment, String> {
    let vars = vars.iter().map(|(name, value)| (name.to_string(), value.to_string()));
    Environment::read(vars, &|path| match path {
        "/run/secrets/p" => Ok(b"s3cret \"x\"\r\n".to_vec()),
        "/run/secrets/two" => Ok(b"a\nb\n".to_vec()),
        "/run/secrets/empty" => Ok(b"\n".to_vec()),
        _ => Err("No such file or directory".into()),
    })
}

fn data(vars: &[(&str, &str)]) -> Vec<String> {
    let lines = environment(vars).and_then(|env| env.data_lines());
    let lines = lines.unwrap_or_else(|why| panic!("{vars:?}: {why}"));
    lines.into_iter().map(|given| String::from_utf8(given.line).expect("text")).collect()
}

fn sentinel(vars: &[(&str, &str)], file: Option<&str>) -> (String, Vec<String>) {
    let env = environment(vars).unwrap_or_else(|why| panic!("{vars:?}: {why}"));
    let (text, lines) = env.sentinel_lines(file.map(str::as_bytes)).expect("lines");
    let lines = lines.into_iter().map(|given| String::from_utf8(given.line).expect("text"));
    (String::from_utf8(text).expect("text"), lines.collect())
}

/// Variables, and the lines that they become.
type Case = (&'static [(&'static str, &'static str)], &'static [&'static str]);

#[test]
fn data_nodes() {
    let cases: &[Case] = &[
        (&[], &[]),
        (&[("PATH", "/bin"), ("REDIS_PASSWORD", "")], &[]),
        (&[("REDIS_REPLICATION_MODE", "master")], &[]),
        (&[("REDIS_REPLICATION_MODE", "slave")], &["replicaof redis 6379"]),
        (
            &[
                ("REDIS_REPLICATION_MODE", "Replica"),
                ("REDIS_MASTER_HOST", "db"),
                ("REDIS_MASTER_PORT_NUMBER", "7000"),
                ("REDIS_MASTER_PASSWORD", "m"),
                ("REDIS_PASSWORD", "own # word"),
                ("REDIS_MASTER_SET", "mymaster"),
            ],
            &[
                "replicaof db 7000",
                "requirepass \"own # word\"",
                "masterauth \"own # word\"",
                "masterauth m",
            ],
        ),
        (&[("ALLOW_EMPTY_PASSWORD", "yes")], &["protected-mode no"]),
        (&[("ALLOW_EMPTY_PASSWORD", "no")], &[]),
        (
            &[
                ("REDIS_REPLICA_IP", "10.0.0.1"),
                ("REDIS_REPLICA_PORT", "7"),
                ("REDIS_ACLFILE", "/a"),
            ],
            &["replica-announce-ip 10.0.0.1", "replica-announce-port 7", "aclfile /a"],
        ),
        (&[("REDIS_AOF_ENABLED", "true")], &["appendonly yes"]),
        // Empty is a value for some, and nothing for the others.
        (
            &[
                ("REDOUBT_SAVE", ""),
                ("REDOUBT_PORT", ""),
                ("REDIS_ACLFILE", ""),
                ("REDOUBT_NODE_NAME", ""),
            ],
            &["save \"\""],
        ),
        (
            &[
                ("REDIS_TLS_ENABLED", "yes"),
                ("REDIS_TLS_CERT_FILE", "/c"),
                ("REDIS_TLS_AUTH_CLIENTS", "false"),
            ],
            &[
                "port 0",
                "tls-port 6379",
                "tls-replication yes",
                "tls-cert-file /c",
                "tls-auth-clients no",
            ],
        ),
        (&[("REDIS_TLS_ENABLED", "no"), ("REDIS_TLS_CERT_FILE", "/c")], &[]),
        (
            &[("REDOUBT_MAXMEMORY_POLICY", "allkeys-lru"), ("REDOUBT_SAVE", "900 1 300 10")],
            &["maxmemory-policy allkeys-lru", "save \"\"", "save \"900 1 300 10\""],
        ),
        (&[("REDOUBT_SLAVEOF", "redis 6379")], &["replicaof \"redis 6379\""]),
        // What is for the sentinels of the same compose file.
        (&[("REDOUBT_SENTINEL_CRASH_GRACE", "0")], &[]),
        (
            &[("REDIS_PASSWORD_FILE", "/run/secrets/p")],
            &["requirepass \"s3cret \\\"x\\\"\"", "masterauth \"s3cret \\\"x\\\"\""],
        ),
        (&[("REDOUBT_REQUIREPASS_FILE", "/run/secrets/p")], &["requirepass \"s3cret \\\"x\\\"\""]),
        // A directive of its own, not a file with a directive's value.
        (&[("REDOUBT_TLS_CERT_FILE", "/run/secrets/p")], &["tls-cert-file /run/secrets/p"]),
        (
            &[
                ("REDOUBT_PORT", "tcp://10.0.0.1:6379"),
                ("REDOUBT_PORT_6379_TCP_PROTO", "tcp"),
                ("REDOUBT_SERVICE_HOST", "10.0.0.1"),
            ],
            &[],
        ),
    ];
    for (vars, expected) in cases {
        assert_eq!(data(vars), *expected, "{vars:?}");
    }
}

#[test]
fn what_is_refused_names_the_variable() {
    for (vars, why) in [
        (&[("REDIS_REPLICATION_MODE", "boss")][..], "REDIS_REPLICATION_MODE=boss: it must be"),
        (&[("ALLOW_EMPTY_PASSWORD", "maybe")], "ALLOW_EMPTY_PASSWORD=maybe: it must be yes or no"),
        (&[("REDIS_PASSWORD_FILE", "/nope")], "REDIS_PASSWORD_FILE=/nope: No such file"),
        (&[("REDIS_PASSWORD_FILE", "/run/secrets/two")], "more than one line"),
        (&[("REDIS_PASSWORD_FILE", "/run/secrets/empty")], "the file is empty"),
        (
            &[("REDIS_PASSWORD", "x"), ("REDIS_PASSWORD_FILE", "/run/secrets/p")],
            "REDIS_PASSWORD and REDIS_PASSWORD_FILE are both set",
        ),
        (
            &[("REDOUBT_REQUIREPASS", "x"), ("REDOUBT_REQUIREPASS_FILE", "/run/secrets/p")],
            "are both set",
        ),
        (&[("REDOUBT_REQUIREPAS", "x")], "Did you mean REDOUBT_REQUIREPASS?"),
        (&[("REDOUBT_LOADMODULE", "x")], "there is no directive 'loadmodule'"),
        (&[("REDOUBT_SENTINEL_NONSENSE", "x")], "there is no directive 'sentinel-nonsense'"),
    ] {
        let outcome = environment(vars).and_then(|env| env.data_lines());
        let error = outcome.expect_err(why);
        assert!(error.contains(why), "{error}");
    }
}

#[test]
fn roles() {
    for (vars, is_sentinel) in [
        (&[][..], false),
        (&[("REDIS_PASSWORD", "x")], false),
        (&[("REDIS_MASTER_SET", "redis")], true),
        (&[("REDIS_SENTINEL_QUORUM", "2")], true),
        (&[("REDIS_SENTINEL_PASSWORD_FILE", "/run/secrets/p")], true),
        (&[("REDOUBT_SENTINEL_CRASH_GRACE", "0")], true),
        (&[("REDIS_SENTINEL_QUORUM", "2"), ("REDIS_REPLICATION_MODE", "master")], false),
        (&[("REDIS_SENTINEL_SERVICE_HOST", "10.0.0.1")], false),
        (&[("REDIS_SENTINEL_PORT", "tcp://10.0.0.1:26379")], false),
        (&[("REDIS_SENTINEL_TLS_ENABLED", "no")], true),
        (&[("REDIS_SENTINEL_QUORUN", "2")], true),
        (&[("REDIS_SENTINEL_QUORUM", "")], false),
    ] {
        let env = environment(vars).expect("good variables");
        assert_eq!(env.is_sentinel(), is_sentinel, "{vars:?}");
    }
}

#[test]
fn a_sentinel_without_a_file() {
    let (text, lines) = sentinel(&[], None);
    assert_eq!(text, "");
    assert_eq!(
        lines,
        [
            "sentinel resolve-hostnames yes",
            "sentinel monitor mymaster redis 6379 2",
            "sentinel down-after-milliseconds mymaster 60000",
            "sentinel failover-timeout mymaster 180000",
        ]
    );
    let vars = [
        ("REDIS_MASTER_SET", "redis"),
        ("REDIS_MASTER_HOST", "10.0.0.1"),
        ("REDIS_SENTINEL_QUORUM", "3"),
        ("REDIS_SENTINEL_DOWN_AFTER_MILLISECONDS", "3000"),
        ("REDIS_SENTINEL_PASSWORD", "s"),
        ("REDIS_SENTINEL_PORT_NUMBER", "26380"),
        ("REDIS_PASSWORD", "shared"),
        ("REDIS_MASTER_PASSWORD", "master"),
        ("RESOLVE_HOSTNAMES", "no"),
        ("REDIS_SENTINEL_ANNOUNCE_IP", "10.0.0.9"),
        ("REDIS_SENTINEL_ANNOUNCE_PORT", "26390"),
        ("REDIS_SENTINEL_ANNOUNCE_HOSTNAMES", "1"),
        ("REDIS_ACLFILE", "/acl"),
        ("REDOUBT_SENTINEL_CRASH_GRACE", "0"),
        ("REDOUBT_LOGLEVEL", "verbose"),
    ];
    let lines = sentinel(&vars, None).1;
    for line in [
        "sentinel monitor redis 10.0.0.1 6379 3",
        "sentinel auth-pass redis shared",
        "sentinel auth-pass redis master",
        "aclfile /acl",
        "port 26380",
        "requirepass s",
        "sentinel announce-ip 10.0.0.9",
        "sentinel announce-port 26390",
        "sentinel announce-hostnames yes",
        "sentinel crash-grace redis 0",
        "loglevel verbose",
    ] {
        assert!(lines.iter().any(|l| l == line), "{line}: {lines:?}");
    }
    let last = |start: &str| lines.iter().rfind(|l| l.starts_with(start)).cloned();
    assert_eq!(
        last("sentinel down-after").as_deref(),
        Some("sentinel down-after-milliseconds redis 3000")
    );
    assert_eq!(last("sentinel resolve").as_deref(), Some("sentinel resolve-hostnames no"));
}

#[test]
fn a_sentinel_with_a_file() {
    let file = "port 26379 # 포트\nsentinel monitor mine redis-master 6379 2 # it's mine\n\
                sentinel down-after-milliseconds mine 5000\n";
    let (text, lines) = sentinel(&[], Some(file));
    assert_eq!((text.as_str(), lines.len()), (file, 0), "without variables the file stays");
    let vars = [
        ("REDIS_SENTINEL_DOWN_AFTER_MILLISECONDS", "7"),
        ("REDIS_SENTINEL_QUORUM", "3"),
        ("REDIS_MASTER_HOST", "db"),
    ];
    let (text, lines) = sentinel(&vars, Some(file));
    assert!(text.contains("sentinel monitor mine db 6379 3\n"), "{text}");
    assert_eq!(lines[0], "sentinel down-after-milliseconds mine 7");
    assert!(lines.len() == 2 && lines[1].starts_with("# Digest"), "{lines:?}");
    // Where the file holds a state, the master's address is a failover's outcome.
    let (text, _) = sentinel(&vars, Some(&format!("{file}sentinel myid {}\n", "a".repeat(40))));
    assert!(text.contains("sentinel monitor mine redis-master 6379 3\n"), "{text}");
    // A group that the file does not have.
    let (text, lines) = sentinel(&[("REDIS_MASTER_SET", "other")], Some(file));
    assert_eq!(text, file);
    assert!(lines.contains(&"sentinel monitor other redis 6379 2".to_string()), "{lines:?}");
}

/// SENTINEL SET was undone by the next start.
#[test]
fn what_the_file_has_taken_in_is_not_set_again() {
    let file = "sentinel monitor mine db 6379 2\n";
    let vars = [
        ("REDIS_PASSWORD", "old"),
        ("REDIS_SENTINEL_QUORUM", "3"),
        ("REDIS_SENTINEL_PORT_NUMBER", "7"),
    ];
    let (text, lines) = sentinel(&vars, Some(file));
    let written = format!("{text}{}\n", lines.join("\n"));
    assert_eq!(sentinel(&vars, Some(&written)), (written.clone(), vec![]));
    // Set by an operator.
    let changed = written.replace("pass mine old", "pass mine new").replace("6379 3", "6379 2");
    assert_ne!(changed, written);
    assert_eq!(sentinel(&vars, Some(&changed)), (changed.clone(), vec![]));
    // Any variable that changes brings all of them back.
    let vars = [("REDIS_PASSWORD", "newest"), ("REDIS_SENTINEL_QUORUM", "3")];
    let (text, lines) = sentinel(&vars, Some(&changed));
    assert!(text.contains("6379 3\n") && !text.contains("# Digest"), "{text}");
    assert_eq!(lines[0], "sentinel auth-pass mine newest");
}

#[test]
fn what_a_sentinel_refuses() {
    let two = "sentinel monitor a db 6379 2\nsentinel monitor b db 6380 2\n";
    for (vars, why) in [
        (
            &[("REDIS_PASSWORD", "x")][..],
            "REDIS_PASSWORD: the configuration file has several groups (a, b)",
        ),
        (
            &[("REDIS_MASTER_SET", "a"), ("REDIS_SENTINEL_DOWN_AFTER_MILLISECONDS", "5,000")],
            "REDIS_SENTINEL_DOWN_AFTER_MILLISECONDS=5,000: it must be a whole number of milliseconds",
        ),
        (
            &[("REDIS_MASTER_SET", "a"), ("REDOUBT_SENTINEL_CRASH_GRACE", "0.2")],
            "REDOUBT_SENTINEL_CRASH_GRACE=0.2: it must be a whole number",
        ),
    ] {
        let outcome = environment(vars).and_then(|env| env.sentinel_lines(Some(two.as_bytes())));
        let error = outcome.expect_err(why);
        assert!(error.contains(why), "{error}");
    }
    assert_eq!(
        sentinel(&[("REDIS_MASTER_SET", "b"), ("REDIS_PASSWORD", "x")], Some(two)).1[0],
        "sentinel auth-pass b x"
    );
}

#[test]
fn misspelt_variables_are_named() {
    let env = environment(&[("REDIS_SENTINEL_QUORUN", "2"), ("REDIS_SENTINEL_DATA_DIR", "/d")]);
    let notes: Vec<String> = env.expect("no error").warnings().collect();
    assert!(notes[0].contains("REDIS_SENTINEL_DATA_DIR is not supported. `redoubt"), "{notes:?}");
    assert!(notes[1].contains("Did you mean REDIS_SENTINEL_QUORUM?"), "{notes:?}");
}

#[test]
fn monitor_lines() {
    assert_eq!(monitored(b" SENTINEL Monitor a b 1 2 # c").as_deref(), Some("a"));
    for line in [&b"sentinel monitor a b 1"[..], b"", b"# sentinel monitor a b 1 2", b"sentinel x"]
    {
        assert_eq!(monitored(line), None);
    }
}

#[test]
fn variables_of_other_images() {
    let cases: &[Case] = &[
        (
            &[("VALKEY_REPLICATION_MODE", "replica"), ("VALKEY_PRIMARY_HOST", "db")],
            &["replicaof db 6379"],
        ),
        (&[("VALKEY_PORT_NUMBER", "1"), ("REDIS_PORT_NUMBER", "2")], &["port 2"]),
        (&[("REDIS_RDB_POLICY", "9#1 3#2")], &["save \"\"", "save \"9 1 3 2\""]),
        (&[("REDIS_ALLOW_REMOTE_CONNECTIONS", "no")], &["bind 127.0.0.1 -::1"]),
        (&[("VALKEY_EXTRA_FLAGS", "--hz 5 --save ''")], &["hz \"5\"", "save \"\""]),
    ];
    for (vars, expected) in cases {
        assert_eq!(data(vars), *expected, "{vars:?}");
    }
}

#[test]
fn every_variable_has_its_valkey_spelling() {
    for row in all_variables() {
        let name = row.name.replace("REDIS_", "VALKEY_").replace("MASTER", "PRIMARY");
        let env = environment(&[(&name, "1")]).unwrap();
        assert_eq!((env.get(row.name), env.warnings().count()), (Some("1"), 0), "{name}");
    }
}

#[test]
fn a_secret_is_decoded_but_never_trimmed_or_shown() {
    for (file, value, cause) in
        [("\u{feff}plum\r\n", "plum", "byte order mark"), ("\nplum \n  \n", "plum ", "whitespace")]
    {
        let vars = [("REDIS_PASSWORD_FILE".to_string(), "s".to_string())];
        let env = Environment::read(vars, &|_| Ok(file.into())).unwrap();
        let warnings: String = env.warnings().collect();
        assert_eq!(env.get("REDIS_PASSWORD"), Some(value));
        assert!(warnings.contains(cause) && !warnings.contains("plum"), "{warnings}");
    }
}

/// `REDOUBT_REWRITE=1 cargo test -p redoubt` regenerates the page from its table onward.
#[test]
fn the_reference_is_complete() {
    const HEADER: &str = "| Variable | Meaning |\n|---|---|\n";
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/environment.md");
    let page = std::fs::read_to_string(path).unwrap();
    let mut expected = format!("{}{HEADER}", page.split_once(HEADER).unwrap().0);
    expected.extend(all_variables().map(|row| format!("| `{}` | {} |\n", row.name, row.doc)));
    expected.extend(SENTINEL_DIRECTIVES.iter().map(|(name, _)| {
        let variable = name.to_ascii_uppercase().replace('-', "_");
        format!("| `REDOUBT_SENTINEL_{variable}` | Sets `sentinel {name}`. |\n")
    }));
    if std::env::var_os("REDOUBT_REWRITE").is_some() {
        std::fs::write(path, expected).unwrap();
    } else {
        assert!(page == expected, "docs/reference/environment.md is out of date");
    }
}

/// The table of a sentinel's lines: its examples are what a sentinel understands, and none is missing that a
/// variable can set.
#[test]
fn the_examples_of_a_sentinels_lines_work() {
    let page = include_str!("../../../../../docs/reference/configuration.md");
    let rows = page.lines().filter_map(|line| line.strip_prefix("| `sentinel ")?.split_once('`'));
    let examples: Vec<&str> = rows.map(|(example, _)| example).filter(|e| *e != "...").collect();
    let text: String = examples.iter().map(|example| format!("sentinel {example}\n")).collect();
    let wrong = sentinel::SentinelConf::check(text.as_bytes());
    assert!(wrong.is_empty(), "{wrong:?}");
    for (name, _) in SENTINEL_DIRECTIVES {
        assert!(examples.iter().any(|e| e.starts_with(&format!("{name} "))), "no row for {name}");
    }
}
