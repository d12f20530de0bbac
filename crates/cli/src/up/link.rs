//! A blocking connection with deadlines, over which the watchers ask members how they are.

use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;

use net::{Client, Stream};
use resp::Value;

/// A member that does not answer for this long is shown as silent.
pub const PATIENCE: Duration = Duration::from_millis(1000);

const REPLY_BYTES_MAX: usize = 16 << 20;

/// Connects to a port of this machine.
pub fn open(port: u16) -> io::Result<Client> {
    let stream = Stream::connect([(Ipv4Addr::LOCALHOST, port).into()], PATIENCE)?;
    Ok(Client::new(stream, REPLY_BYTES_MAX))
}

/// Connects and authenticates.
pub fn connect(port: u16, password: Option<&str>) -> io::Result<Client> {
    let mut client = open(port)?;
    if let Some(password) = password {
        client.call_ok(&["AUTH", password])?;
    }
    // Identifies the polling connections in CLIENT LIST.
    client.call(&["CLIENT", "SETNAME", "redoubt-up"])?;
    Ok(client)
}

/// The fields of an INFO text.
pub fn info_fields(text: &str) -> BTreeMap<&str, &str> {
    text.lines().filter_map(|line| line.split_once(':')).collect()
}

/// The fields of a map, sent as one or as a flat array.
pub fn map_fields(value: &Value) -> BTreeMap<&str, &str> {
    match value {
        Value::Map(pairs) => {
            pairs.iter().filter_map(|(key, value)| Some((key.as_str()?, value.as_str()?))).collect()
        }
        other => other
            .as_array()
            .unwrap_or_default()
            .chunks_exact(2)
            .filter_map(|pair| Some((pair[0].as_str()?, pair[1].as_str()?)))
            .collect(),
    }
}
