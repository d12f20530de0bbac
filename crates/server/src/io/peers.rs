//! Logging a data node in at another server of its group or cluster.

use net::{Client, Stream};
use node::Node;
use resp::Value;
use std::io;

/// Why the peer may not have this AUTH command, if it may not.
fn objection(
    node: &Node,
    client: &mut Client,
    auth: &[impl AsRef<[u8]>],
) -> io::Result<Option<String>> {
    match auth {
        [_, user, password] if node.access.needs_proof(user.as_ref()) => {
            let verdict = client.challenge(user.as_ref(), password.as_ref())?;
            Ok((!verdict.is_proven()).then(|| verdict.to_string()))
        }
        _ => Ok(None),
    }
}

/// Sends an AUTH command and returns its reply. A peer that owes a proof and gives none counts as refusing the login.
pub fn offer_login(
    node: &Node,
    client: &mut Client,
    auth: &[impl AsRef<[u8]>],
) -> io::Result<Value> {
    match objection(node, client, auth)? {
        Some(why) => Ok(Value::Error(format!("WRONGPASS {why}").into())),
        None => client.call(auth),
    }
}

/// The same, and a refusal is an error.
pub fn log_in(node: &Node, client: &mut Client, auth: &[impl AsRef<[u8]>]) -> io::Result<()> {
    match offer_login(node, client, auth)? {
        Value::Error(text) => Err(io::Error::other(String::from_utf8_lossy(&text))),
        _ => Ok(()),
    }
}

/// Fails unless the peer may have this AUTH command, which the caller then sends itself.
pub fn check(node: &Node, stream: Stream, auth: &[impl AsRef<[u8]>]) -> io::Result<Stream> {
    let mut client = Client::new(stream, 1 << 16);
    objection(node, &mut client, auth)?.map_or(Ok(()), |why| Err(io::Error::other(why)))?;
    Ok(client.into_stream())
}
