//! Sources, defaults and complaints.

use super::*;

fn parse(args: &str, variables: &str, file: &str) -> Result<Options, String> {
    let args: Vec<String> = args.split_whitespace().map(String::from).collect();
    let pairs = variables.split(';').filter_map(|pair| pair.split_once('='));
    let variables: Vec<_> = pairs.map(|(name, value)| (name.into(), value.into())).collect();
    Options::parse(&args, &variables, &|_| Ok(file.into()))
}

#[test]
fn a_flag_wins_over_a_variable_over_a_line() {
    let file =
        "peers a b:7 [::1]  # three\nport 7000\nmaxmemory 1mb\ntimeout 5\npassword \"#one two\"\n";
    let variables = "REDOUBT_MAXMEMORY=2mb;REDOUBT_TIMEOUT=6;REDOUBT_SAVE=60 1;REDOUBT_PORT=tcp://10.0.0.1:1;REDOUBT_OTHER=x";
    let options = parse("node.conf --timeout=7 --open-sentinel", variables, file).unwrap();
    assert_eq!(
        options.peers,
        [Address::new("a", 27000), Address::new("b", 7), Address::new("::1", 27000)]
    );
    assert_eq!((options.port, options.data_port, options.sentinel_port), (7000, 7001, 27000));
    let config = &options.config;
    assert_eq!((config.maxmemory.bytes, config.timeout, config.save.len()), (2 << 20, 7, 1));
    assert_eq!((options.password.as_deref(), options.is_sentinel_open), (Some("#one two"), true));
}

#[test]
fn the_defaults_are_those_of_a_safe_group() {
    let options = parse("--peers a,b,c", "REDOUBT_PASSWORD_FILE=p", "secret\r\n").unwrap();
    let config = &options.config;
    assert_eq!(options.password.as_deref(), Some("secret"));
    assert!(config.appendonly && config.list_compress_depth == 1 && options.dir().is_absolute());
    assert_eq!(config.maxmemory, config::Maxmemory::percent(75));
}

#[test]
fn bad_input_names_its_source_and_no_secret() {
    for (args, variables, file, expected) in [
        ("", "", "", "redoubt up --node"),
        ("--peers a,b,c", "REDOUBT_PASSWORD=", "", "A password is missing"),
        ("--peers a,b,a", "", "", "twice"),
        ("--peers redis://:hidden@a", "", "", "not by a URL"),
        ("--peers a:0", "", "", "'a:0' is not HOST"),
        ("--peer a", "", "", "Did you mean --peers?"),
        ("--peers a --expect 2", "", "", "--expect: expected a number from 3 to 7"),
        ("--peers a --data-port 6379", "", "", "must differ"),
        ("--peers a --backup-buffer 9", "", "", "need backup-to"),
        ("--peers a --port 60000", "", "", "set sentinel-port too"),
        ("--peers a --replicaof b 1", "", "", "the group chooses its master"),
        ("--peers a --tls-cert-file c", "", "", "TLS needs all"),
        ("--peers a --announce a:1", "", "", "without a port"),
        ("--peers a --password hidden hidden", "", "", "--password takes one value"),
        ("--peers a", "REDOUBT_MAXMEMORY=much", "", "REDOUBT_MAXMEMORY: "),
        ("f", "", "peers a\nport 1\nmaxmemroy 1\n", "f, line 3: "),
        ("f", "", "peers a\npassword \"hidden\n", "f, line 2: its quotes"),
        ("f", "", "peers a\nsentinel monitor m a 1 2\n", "sentinel"),
    ] {
        let error = parse(
            args,
            &format!("REDOUBT_PASSWORD=hidden;{variables}")
                .replace("=hidden;REDOUBT_PASSWORD=", "="),
            file,
        )
        .err();
        let error = error.unwrap_or_else(|| panic!("{args} is accepted"));
        assert!(error.contains(expected) && !error.contains("hidden"), "{args}: {error}");
    }
}
