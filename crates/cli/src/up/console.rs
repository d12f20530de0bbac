//! `up --console`: the web console sees and steers the members through the control socket, as another shell would.

use std::sync::Arc;

use topology::Login;
use web::console::{Action, Control, DEFAULT_PORT, Distant, History, Process, Router, Target};

use super::control::Verb;
use super::layout::Layout;
use super::plan::Plan;
use super::snapshot::MemberStatus;
use super::steer;

/// Starts the console and returns its URL. If the default port is in use, it takes any free one.
pub fn start(plan: &Plan, port: Option<u16>, history: &Arc<History>) -> Result<String, String> {
    let start_on = |port| {
        let (layout, login) = (plan.layout.clone(), plan.password.clone().map(Login::password));
        let target = Target {
            seeds: Vec::new(),
            tls: None,
            protected_mode: true,
            doctor: crate::doctor::diagnose,
            control: Some(Arc::new(Members(layout.clone()))),
            history: Arc::clone(history),
            own_login: Box::new(move || login.clone()),
            routers: Box::new(move || routers(&layout)),
            distant: Distant::default(),
        };
        let bind = vec!["127.0.0.1".into()];
        web::console::start(
            web::Listen { bind, port, allowed_hosts: Vec::new(), tls: None },
            target,
        )
    };
    port.map_or_else(|| start_on(DEFAULT_PORT).or_else(|_| start_on(0)), start_on)
}

fn routers(layout: &Layout) -> Vec<Router> {
    let Ok(Some(snapshot)) = steer::snapshot(layout) else { return Vec::new() };
    let built_in =
        snapshot.nodes.iter().zip(&snapshot.machines).map(|(node, it)| (&node.member, it.port));
    let router = |(member, port): (&MemberStatus, u16)| {
        let address = topology::Address { port, ..member.address.parse().ok()? };
        Some(Router { name: Some(member.name.clone()), address })
    };
    built_in.chain(snapshot.router.iter().map(|it| (it, it.port))).filter_map(router).collect()
}

struct Members(Layout);

impl Control for Members {
    fn processes(&self) -> Vec<Process> {
        let Ok(Some(snapshot)) = steer::snapshot(&self.0) else { return Vec::new() };
        let process = |MemberStatus { name, address, state, .. }, is_sentinel| Process {
            name,
            address,
            state: state.word().into(),
            is_sentinel,
        };
        let voters = snapshot.nodes.iter().zip(&snapshot.machines).map(|(node, ports)| {
            let host = node.member.address.rsplit_once(':').map_or("", |(host, _)| host);
            let address = format!("{host}:{}", ports.sentinel_port);
            process(MemberStatus { address, ..node.member.clone() }, true)
        });
        let voters: Vec<Process> = voters.filter(|_| !snapshot.cluster).collect();
        let nodes =
            snapshot.nodes.into_iter().map(|node| process(node.member, false)).chain(voters);
        nodes
            .chain(snapshot.sentinels.into_iter().map(|sentinel| process(sentinel.member, true)))
            .collect()
    }

    fn act(&self, action: Action, name: &str) -> Result<String, String> {
        let verb = match action {
            Action::Kill => Verb::Kill,
            Action::Pause => Verb::Pause,
            Action::Resume => Verb::Resume,
            Action::Start => Verb::Start,
        };
        let response = steer::ask(&self.0, verb, vec![name.into()])?.ok_or("`up` has stopped")?;
        if response.errors.is_empty() {
            Ok(response.lines.join("\n"))
        } else {
            Err(response.errors.join("\n"))
        }
    }
}
