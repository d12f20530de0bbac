//! The group or cluster that is backed up or restored into, as `topology` finds it.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::{Result, anyhow};
use group::wire::FOUNDER_FIELD;
use topology::{
    Address, Failure, Found, Master, Member, Options, Report, Trust, survey, survey_masters,
};

use crate::archive::{ADDRESS, Identity};

/// Gives the login and certificates as they are now.
pub type Access = Arc<dyn Fn() -> Options + Send + Sync>;

/// How to reach a group or cluster. It remembers the members that it has seen, for when the seeds are down.
#[derive(Clone)]
pub struct Servers {
    /// The only slots of a cluster that need a master, for [`Servers::owners`].
    pub(crate) scope: Option<crate::archive::Ranges>,
    seeds: Vec<Member>,
    group: Option<String>,
    access: Access,
    members: Vec<Member>,
    ids: BTreeSet<String>,
}

/// The masters at one moment.
pub struct Layout {
    pub masters: Vec<Master>,
    pub identity: Identity,
    /// The group has no ID yet, but its sentinels are about to give it one.
    pub awaits_id: bool,
}

impl Layout {
    /// Whether IDs alone decide if this is the source that was recorded. Otherwise a restart may have changed them all.
    pub fn is_comparable(&self, recorded: &Identity) -> bool {
        self.awaits_id || self.identity.is_durable() || recorded.is_durable()
    }
}

/// Whether a server runs this release of Redoubt, or a later one.
pub fn has_version(info: &topology::Info, version: [u32; 2]) -> bool {
    info.get("redoubt_version").split('.').map(|it| it.parse().unwrap_or(0)).ge(version)
}

/// The IDs of a member and of those that it lists.
fn ids(report: &Report) -> impl Iterator<Item = &str> {
    let own = ["run_id", "master_replid", "master_replid2", "redoubt_group_id"];
    let listed = report.views.iter().flat_map(|view| view.nodes()).map(|node| node.get("runid"));
    let all = own.into_iter().map(|field| report.info.get(field)).chain(listed);
    let all = all.chain(report.cluster.iter().map(|node| node.id.as_str()));
    all.filter(|id| id.bytes().any(|byte| byte != b'0'))
}

fn reports(found: &[Found<()>]) -> impl Iterator<Item = (&Member, &Report)> + Clone {
    found.iter().filter_map(|one| Some((&one.member, &one.result.as_ref().ok()?.0)))
}

/// The masters of a cluster that answer, with slots or without, since slots may move to them.
fn live_shards(found: &[Found<()>]) -> Vec<Master> {
    let table = reports(found).map(|(_, report)| &report.cluster).find(|table| !table.is_empty());
    let mut masters: Vec<Master> = Vec::new();
    for (member, report) in reports(found).filter(|(member, _)| member.trust == Trust::Full) {
        let Some(own) = report.myself().filter(|_| report.info.is_master()) else { continue };
        let mut listings = reports(found).flat_map(|(_, report)| &report.cluster);
        // A master that has just restarted does not know of its successor yet.
        let has_failed = listings.any(|node| match node.id == own.id {
            true => node.is("fail"),
            false => {
                node.config_epoch > own.config_epoch
                    && !own.slots.is_empty()
                    && node.slots == own.slots
            }
        });
        let is_known = table.into_iter().flatten().any(|node| node.id == own.id);
        if is_known && !has_failed && masters.iter().all(|master| master.name != own.id) {
            let (address, name, slots) =
                (member.address.clone(), own.id.clone(), own.slots.clone());
            masters.push(Master { address, name, slots, report: report.clone() });
        }
    }
    masters
}

impl Servers {
    /// The seeds are any sentinels or nodes. `group` is needed if the sentinels monitor several.
    pub fn new(seeds: Vec<Address>, group: Option<String>, access: Access) -> Servers {
        let seeds = seeds.into_iter().map(Member::seed).collect();
        Servers { scope: None, seeds, group, access, members: Vec::new(), ids: BTreeSet::new() }
    }

    pub(crate) fn access(&self) -> Access {
        Arc::clone(&self.access)
    }

    /// For the next connection.
    pub(crate) fn options(&self) -> Options {
        (self.access)()
    }

    /// The master of every slot. Replicas are asked only if the masters do not agree without them.
    pub(crate) fn owners(&mut self) -> Result<Layout> {
        let masters = survey_masters(&self.seeds, &self.options());
        self.choose(&masters, false).or_else(|_| self.find(false)).or_else(|error| {
            let Some(scope) = self.scope.clone() else { return Err(error) };
            let is_owned = |live: &Layout, slot| {
                live.masters
                    .iter()
                    .flat_map(|it| &it.slots)
                    .filter(|run| run.contains(&slot))
                    .count()
                    == 1
            };
            let mut live = self
                .find(true)
                .ok()
                .filter(|live| {
                    scope.iter().flat_map(|it| it.0..=it.1).all(|slot| is_owned(live, slot))
                })
                .ok_or(error)?;
            live.masters.retain(|master| {
                master
                    .slots
                    .iter()
                    .any(|run| scope.iter().any(|it| it.0 <= *run.end() && *run.start() <= it.1))
            });
            Ok(live)
        })
    }

    /// The masters that can be followed now.
    pub(crate) fn sources(&mut self) -> Result<Layout> {
        self.find(true)
    }

    fn find(&mut self, takes_any_shard: bool) -> Result<Layout> {
        let first = survey(&self.seeds, &self.options(), |_, _| Ok(()));
        self.choose(&first, takes_any_shard).or_else(|error| {
            let mut second = survey(&self.members, &self.options(), |_, _| Ok(()));
            // A remembered address may have passed to a stranger.
            second.retain(|one| {
                let is_known = |report| ids(report).any(|id| self.ids.contains(id));
                one.result.as_ref().is_ok_and(|(report, ())| is_known(report))
            });
            self.choose(&second, takes_any_shard).map_err(|_| error)
        })
    }

    fn choose(&mut self, found: &[Found<()>], takes_any_shard: bool) -> Result<Layout> {
        let is_cluster =
            reports(found).any(|(_, report)| report.info.get("cluster_enabled") == "1");
        let masters = if is_cluster && takes_any_shard {
            Some(live_shards(found)).filter(|all| !all.is_empty()).ok_or("no master answers".into())
        } else {
            topology::masters_among(found, self.group.as_deref())
        };
        let is_denied = |one: &Found<()>| matches!(one.result, Err(Failure::Denied(_)));
        let masters = masters.map_err(|why| match found.iter().any(is_denied) {
            true => anyhow!("{}; --help shows how to log in", topology::printable(&why)),
            false => anyhow!(topology::printable(&why)),
        })?;
        // Sentinels may monitor other groups too, so only the masters speak for this one.
        let mut names: BTreeSet<String> =
            masters.iter().flat_map(|master| ids(&master.report)).map(String::from).collect();
        self.ids.clone_from(&names);
        for master in &masters {
            let replicas = master.report.info.replicas().map(|replica| replica.address);
            let addresses = replicas.chain([master.address.clone()]).filter(|at| at.port != 0);
            names.extend(addresses.map(|address| format!("{ADDRESS}{address}")));
        }
        let trusted = found.iter().filter(|one| one.member.trust == Trust::Full);
        self.members = trusted.map(|one| one.member.clone()).collect();
        let named = masters.iter().flat_map(|master| master.report.neighbors(Trust::Full));
        self.members
            .extend(named.filter(|it| found.iter().all(|one| one.member.address != it.address)));
        let info = masters.first().filter(|_| !is_cluster).map(|master| &master.report.info);
        let id = |field| info.map(|info| info.get(field).to_owned()).filter(|id| !id.is_empty());
        let founder_field = FOUNDER_FIELD.replace('-', "_");
        let mut founders = masters.iter().map(|master| master.report.info.get(&founder_field));
        let founder = founders.find(|id| !id.is_empty()).map(String::from);
        let group = id("redoubt_group_id");
        // The group ID comes with the first replica, perhaps while no follower runs. The node ID outlasts restarts until
        // then, and the founder's ID also outlasts every change of master.
        names.extend(id("redoubt_node_id").into_iter().chain(founder.clone()));
        let gives_ids =
            |report: &Report| report.views.iter().any(|view| view.master.has("node-id"));
        let is_watched = reports(found).any(|(_, report)| gives_ids(report));
        let awaits_id = group.is_none()
            && info.is_some_and(|info| {
                info.has("sync_state")
                    || (is_watched
                        && info.has("redoubt_node_id")
                        && info.replicas().next().is_some())
            });
        Ok(Layout { masters, identity: Identity { is_cluster, names, group, founder }, awaits_id })
    }
}
