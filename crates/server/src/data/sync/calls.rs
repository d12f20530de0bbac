//! Makes the calls of a node that has lost its sentinels. Each has a thread, so that a dead address delays no other.

use crate::data::moved;
use crate::io::worker::Shared;
use membership::{Call, NO_RECORD_REPLY, OFF_REPLY, SPLIT_REPLY};
use node::{CallOutcome, Callee};
use std::sync::Arc;

/// Begins a call, and reports its end to the node.
pub fn begin(shared: &Arc<Shared>, callee: Callee, call: Call) {
    let (caller, address) = (Arc::clone(shared), callee.at.to_string());
    let spawned = runtime::spawn("sync-call", move || {
        let outcome = make(&caller, &callee, call).unwrap_or(CallOutcome::Ended);
        caller.node.ha().call_ended(callee.at.to_string(), outcome);
    });
    if spawned.is_err() {
        shared.node.ha().call_ended(address, CallOutcome::Ended);
    }
}

fn make(shared: &Shared, callee: &Callee, call: Call) -> Option<CallOutcome> {
    let (mut client, local) = moved::connect(shared, &callee.at).ok()?;
    let settings = shared.node.base.shared_settings();
    let own = node::replica_options(&settings.config);
    let host = own.announce_ip.or(local.map(|ip| ip.to_string()))?;
    let has_release = !call.released.is_empty();
    let text = membership::encode(&Call { from: format!("{host}:{}", own.listening_port), ..call });
    let message = format!("calling {text}");
    let words = match callee.is_sentinel {
        true => ["PUBLISH", sentinel::HELLO_CHANNEL, &message],
        false => ["REPLCONF", "calling", &text],
    };
    let error = |reply: resp::Value| match reply {
        resp::Value::Error(text) => text,
        _ => Vec::new(),
    };
    // The password leaves only if it is asked for.
    let mut reply = error(client.call(&words).ok()?);
    if reply.starts_with(b"NO")
        && let Some(login) = settings.config.login()
        && crate::io::peers::log_in(&shared.node, &mut client, &login).is_ok()
    {
        reply = error(client.call(&words).ok()?);
    }
    if let Some(record) = reply.strip_prefix(OFF_REPLY.as_bytes()) {
        return membership::decode(record).ok().map(CallOutcome::SwitchedOff);
    }
    Some(match &reply[..] {
        b"" if has_release => CallOutcome::Released,
        text if text == NO_RECORD_REPLY.as_bytes() => CallOutcome::NoRecord,
        text if text.starts_with(b"ERR Unrecognized REPLCONF option") => CallOutcome::Foreign,
        b"" => CallOutcome::Ended,
        text if text == SPLIT_REPLY.as_bytes() => CallOutcome::Split,
        text if text.starts_with(b"NO") => CallOutcome::Denied,
        _ => CallOutcome::Ended,
    })
}
