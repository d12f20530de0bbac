//! The findings about the standby site. None is a failure, because the active site does not depend on it.

use super::{Finding, Severity, StandbyStatus, machine};
use crate::view::View;
use crate::wire::{Code, Machine, show_id, show_site};

/// A lag or an age, rounded up.
pub fn show_lag(ms: u64) -> String {
    match ms {
        ..1000 => format!("{ms} ms"),
        _ => format!("{:.1} s", ms.div_ceil(100) as f64 / 10.0),
    }
}

pub(super) fn standing(view: &View, machine: &Machine) -> StandbyStatus {
    let lag_ms = view.card(machine.id).and_then(|card| card.health.standby?.lag_ms);
    StandbyStatus { machine: machine.id, site: show_site(&machine.site).into(), lag_ms }
}

/// Why writes or votes still depend on the standby site, as they do during a switch.
pub fn why_unsettled(view: &View) -> Option<String> {
    let master = view.set(None).serving()?;
    let members = &master.health.vitals.in_sync.as_ref()?.incarnations;
    let is_member =
        |it: &&Machine| view.vitals(it.id).is_some_and(|it| members.contains(&it.incarnation));
    let site = show_site(&view.standbys().find(is_member)?.site);
    Some(format!("Writes wait for site {site}, because a switch between the sites is under way."))
}

/// Names both sites, and the lag of the standby machine that would take over.
pub(super) fn note(view: &View) -> Option<Finding> {
    let (active, site) = (show_site(view.active_site()?), show_site(&view.standbys().next()?.site));
    let lag = match view.standbys().filter_map(|it| standing(view, it).lag_ms).min() {
        Some(ms) => format!("is {} behind", show_lag(ms)),
        None => "has an unknown lag".into(),
    };
    let text = format!("The site {active} is active. The standby site {site} {lag}.");
    Some(Finding::note(Code::Sites, &text))
}

pub(super) fn findings(view: &View) -> Vec<Finding> {
    let switch = why_unsettled(view).map(|text| {
        let remedy = "If this lasts, start the missing machines of the master's site.";
        Finding::warning(Code::SiteSwitch, &format!("{text} {remedy}"))
    });
    view.standbys().flat_map(|it| of_machine(view, it)).chain(switch).collect()
}

fn of_machine(view: &View, machine: &Machine) -> Vec<Finding> {
    let site = show_site(&machine.site);
    let warning = |text: String| {
        Finding::warning(Code::Standby, &format!("in the standby site {site} {text}"))
            .about(machine)
    };
    let Some(health) = view.card(machine.id).map(|card| &card.health) else {
        let id = show_id(machine.id);
        return vec![warning(format!(
            "does not answer. Check the link, and start the machine. To go on without it, run `redoubt group remove {id}`."
        ))];
    };
    let standby = health.standby.unwrap_or_default();
    let text = match (health.why_no_copy(), standby.lag_ms) {
        _ if health.is_serving() => Some(
            "still serves as master, and will give up the writes that it takes. Stop it, or repair the link.".into(),
        ),
        (None, _) if standby.keeps_up() => None,
        (_, Some(ms)) if !standby.keeps_up() => {
            Some(format!("is {} behind the master. Check the link and its bandwidth.", show_lag(ms)))
        }
        (why, _) => Some(format!("has not caught up: {}.", why.unwrap_or("it is syncing"))),
    };
    let flaws = machine::flaws(view, machine)
        .into_iter()
        .map(|it| Finding { severity: it.severity.max(Severity::Warning), ..it });
    text.map(warning).into_iter().chain(flaws).collect()
}
