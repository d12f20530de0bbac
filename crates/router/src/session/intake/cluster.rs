//! Intake on a cluster, for the commands that depend on the connection's state. [`crate::cluster`] routes the others.

use super::Call;
use crate::cluster::{self, CROSSSLOT, Merge, Part, Plan, Route, transaction};
use crate::command::Kind;
use crate::frame;
use crate::session::queue::Finish;
use crate::session::state::tracking_options;
use crate::session::{Context, Session};
use commands::Group;
use commands::numbered::KeyNames;
use keyspace::Database;
use resp::OwnedArgs;

impl Session {
    pub(super) fn dispatch_to_cluster(
        &mut self,
        cx: &Context,
        call: Call<'_>,
    ) -> Result<(), String> {
        let Call { command, args, traits, .. } = call;
        if self.needs_login() && !matches!(traits.kind, Kind::Auth | Kind::Hello | Kind::Reset) {
            return Err("NOAUTH Authentication required.".into());
        }
        if self.state.transaction.is_none()
            && !self.state.is_resp2_subscriber()
            && let Some(plan) = cluster::count(self.scope(cx), command, &args)
                .or_else(|| cluster::admin::plan(self.scope(cx), command, &args))
        {
            self.enqueue(traits, plan, None);
            return Ok(());
        }
        cluster::check(self.database(cx), command, &args)?;
        match traits.kind {
            Kind::Reset => self.forward(call, None),
            _ if self.state.transaction.is_some() => return self.continue_transaction(cx, call),
            // Only the links with subscriptions are in subscriber mode, so the router enforces it.
            _ if self.state.is_resp2_subscriber() && command.spec.name != "ping" => {
                let code = match traits.kind {
                    Kind::Exec => "EXECABORT Transaction discarded because of:",
                    _ => "ERR",
                };
                return Err(format!(
                    "{code} Can't execute '{}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context",
                    command.spec.name
                ));
            }
            Kind::Auth | Kind::Setting | Kind::Reply => self.forward(call, None),
            Kind::Hello => {
                let plan = Plan { merge: Merge::Hello, ..Part::new(None, args.iter()).into() };
                self.enqueue(traits, plan, call.change());
            }
            Kind::Select => {
                let number = stdx::parse_i64(&args[1])
                    .ok_or("ERR value is not an integer or out of range")?;
                if !(0..cx.settings.databases.into()).contains(&number) {
                    return Err("ERR DB index is out of range".into());
                }
                let plan = Plan { merge: Merge::Select, ..Part::new(None, args.iter()).into() };
                self.enqueue(traits, plan, call.change());
            }
            Kind::Tracking => return self.track(cx, call),
            Kind::Plain if command.spec.name == "client|trackinginfo" => {
                let plan = Plan { merge: Merge::Prefixes, ..Part::new(None, args.iter()).into() };
                self.enqueue(traits, plan, None);
            }
            Kind::Caching if self.state.tracking.is_none() => self.forward(call, None),
            // Otherwise the nodes are told at its delivery, which would be after a later WATCH.
            Kind::Unwatch if traits.barrier.is_some() => {
                self.forward(call, self.database(cx).slot())
            }
            Kind::Caching | Kind::Multi | Kind::Unwatch => self.answer(call, frame::OK),
            Kind::Exec => return Err("ERR EXEC without MULTI".into()),
            Kind::Discard => return Err("ERR DISCARD without MULTI".into()),
            Kind::Wait if !self.state.writes.slots(cx, &self.links).is_empty() => {
                let slots = self.state.writes.slots(cx, &self.links).into_iter();
                let parts = slots.map(|slot| Part::new(Some(slot), args.iter())).collect();
                self.enqueue(traits, Plan { parts, merge: Merge::Min }, None);
            }
            _ => return self.route(cx, call),
        }
        Ok(())
    }

    fn route(&mut self, cx: &Context, call: Call<'_>) -> Result<(), String> {
        let Call { command, args, traits, changes_scripts } = call;
        let change = changes_scripts.then(|| call.change()).flatten();
        let watch = self.state.watch.as_ref().filter(|_| traits.kind == Kind::Watch);
        match cluster::route(self.scope(cx), command, &args)? {
            Route::Unchanged(slot) | Route::Renamed(Part { slot, .. }, _)
                if watch.is_some_and(|watch| watch.slot != slot) =>
            {
                return Err(CROSSSLOT.into());
            }
            Route::Unchanged(slot) => self.forward(call, slot),
            // The errors of stream commands quote the key.
            Route::Renamed(part, KeyNames::None)
                if !traits.kind.changes_state()
                    && !changes_scripts
                    && command.spec.group != Group::Stream =>
            {
                self.queue.push_part(traits, &part, Finish::Relay);
            }
            Route::Renamed(part, names) => {
                self.enqueue(traits, Plan { merge: Merge::Strip(names), ..part.into() }, change)
            }
            Route::FanOut(plan) => self.enqueue(traits, plan, change),
        }
        Ok(())
    }

    fn continue_transaction(&mut self, cx: &Context, call: Call<'_>) -> Result<(), String> {
        match call.command.kind {
            Kind::Multi => self.answer(call, b"-ERR MULTI calls can not be nested\r\n"),
            Kind::Watch => self.answer(call, b"-ERR WATCH inside MULTI is not allowed\r\n"),
            Kind::Discard => self.answer(call, frame::OK),
            Kind::Exec => {
                let open = self.state.transaction.as_ref().filter(|open| !open.is_doomed);
                let queued = open.map_or(&[][..], |open| &open.queued);
                let watched = self.state.watch.as_ref().and_then(|watch| watch.slot);
                let plan = transaction::plan(self.scope(cx), queued, watched)?;
                self.enqueue(call.traits, plan, call.change());
            }
            _ => {
                transaction::check(self.scope(cx), call.command)?;
                self.answer(call, frame::QUEUED);
            }
        }
        Ok(())
    }

    /// As on one server, a prefix applies to every database.
    fn track(&mut self, cx: &Context, call: Call<'_>) -> Result<(), String> {
        let mut words = OwnedArgs::from_parts(&call.args.iter().take(3).collect::<Vec<_>>());
        let has = |mode: &[u8]| tracking_options(&call.args).any(|(name, _)| name == mode);
        let has_conflict =
            [&b"bcast"[..], b"optin", b"optout"].into_iter().filter(|it| has(it)).count() > 1;
        for (name, value) in tracking_options(&call.args) {
            match &name[..] {
                b"redirect" => return Err(cluster::unsupported("CLIENT TRACKING with REDIRECT")),
                // CLIENT CACHING and ASKING each apply to the very next command. Tracking every key is safe.
                b"optin" | b"optout" if !has_conflict => {}
                _ => words.push(&name),
            }
            if let Some(prefix) = value {
                words.push(prefix);
                let first = u16::from(!cx.settings.pins_database_0);
                let stored =
                    (first..cx.settings.databases).map(|it| Database::Pinned(it).stored(prefix));
                // Prefixes must not overlap.
                for stored in stored.filter(|stored| !stored.starts_with(prefix)) {
                    words.push(&name);
                    words.push(&stored);
                }
            }
        }
        self.forward(Call { args: words.as_args(), ..call }, None);
        Ok(())
    }
}
