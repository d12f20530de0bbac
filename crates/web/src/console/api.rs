//! The JSON API behind the page. Whatever has an effect is a POST with a JSON body, which no HTML form can send.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{FromRequestParts, Query};
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use serde::Deserialize;
use serde_json::{Value, json};
use topology::{Failure, Kind};

use super::data::Focus;
use super::overview::{self, Overview};
use super::routers::Routers;
use super::session::{Credentials, Session, Sessions};
use super::watch::{MEMBERS_MAX, Members};
use super::{Error, actions, history, hot_keys, lock, settings, unix_ms};
use crate::Peer;
use crate::serve::Pool;

const TIMEOUT: Duration = Duration::from_secs(50);
const SLOW_COMMANDS_MAX: usize = 200;

type Reply = Result<Json<Value>, Error>;

struct Api {
    sessions: Arc<Sessions>,
    routers: Routers,
    requests: Pool,
    /// Each attempt connects to every member, so few run at once.
    logins: Pool,
}

pub fn routes(sessions: Arc<Sessions>) -> Router {
    let api = Api {
        sessions,
        routers: Routers::default(),
        requests: Pool::new(16, TIMEOUT),
        logins: Pool::new(2, TIMEOUT),
    };
    Router::new()
        .route("/api/state", get(state))
        .route("/api/failovers", get(failovers))
        .route("/api/slowlog", get(slowlog))
        .route("/api/charts", get(charts))
        .route("/api/settings", get(users_and_settings))
        // Each request scans a slice of the keys.
        .route("/api/data", post(data))
        .route("/api/hotkeys", get(show_hot_keys).post(measure_hot_keys))
        .route("/api/login", post(login))
        .route("/api/logout", post(logout))
        // `doctor` has each sentinel rewrite its file.
        .route("/api/doctor", post(doctor))
        .route("/api/switchover", post(switchover))
        .route("/api/process", post(process))
        .with_state(Arc::new(api))
}

struct Caller {
    api: Arc<Api>,
    peer: Peer,
    token: Option<String>,
}

impl FromRequestParts<Arc<Api>> for Caller {
    type Rejection = StatusCode;

    async fn from_request_parts(parts: &mut Parts, api: &Arc<Api>) -> Result<Caller, StatusCode> {
        let peer = *parts.extensions.get().ok_or(StatusCode::INTERNAL_SERVER_ERROR)?;
        // Authorization is left to a proxy in front.
        let token = parts.headers.get("redoubt-session").and_then(|token| token.to_str().ok());
        Ok(Caller { api: Arc::clone(api), peer, token: token.map(String::from) })
    }
}

impl Caller {
    /// Runs `work` if the caller is admitted.
    async fn run(
        self,
        work: impl FnOnce(&Session, &Members) -> Result<Value, Error> + Send + 'static,
    ) -> Reply {
        let (session, peer) = (self.api.sessions.find(self.token.as_deref())?, self.peer);
        let result = self.api.requests.run(move || work(&session, &session.admit(peer)?)).await;
        result.ok_or_else(timed_out)?.map(Json)
    }
}

fn timed_out() -> Error {
    Error::Unavailable("The members took too long to answer.".into())
}

async fn login(Caller { api, peer, .. }: Caller, Json(credentials): Json<Credentials>) -> Reply {
    let shared = Arc::clone(&api);
    let attempt = move || {
        // The delay slows guessing, and lets the attempt's pollers end before the next one starts more.
        let delay = |_: &Error| std::thread::sleep(Duration::from_millis(500));
        shared.sessions.log_in(peer, credentials).inspect_err(delay)
    };
    let token = api.logins.run(attempt).await.ok_or_else(timed_out)??;
    Ok(Json(json!({ "token": token })))
}

async fn logout(caller: Caller, _: Json<Value>) -> Json<Value> {
    caller.api.sessions.log_out(&caller.token.unwrap_or_default());
    Json(json!({}))
}

async fn state(caller: Caller) -> Reply {
    let api = Arc::clone(&caller.api);
    let work = move |session: &Session, members: &Members| {
        let (login, target) = (session.watch.options.login.as_ref(), &session.watch.target);
        let mut overview = Overview::new(members);
        overview.keep_failed_masters(&target.history.failovers());
        let mut state = json!(overview);
        let rates: BTreeMap<_, _> = target.history.series(|series| {
            let up = members.iter().filter(|(_, member)| member.is_up());
            let rate = |node: &str| Some(series.latest(node, unix_ms() - 5000)?.rate());
            up.filter_map(|(node, _)| Some((node, rate(node)?))).collect()
        });
        state["rates"] = json!(rates);
        state["routers"] = json!(api.routers.statuses(target));
        state["history_problem"] = json!(target.history.problem());
        state["time"] = json!(unix_ms());
        state["user"] = json!(
            (!session.watch.is_anonymous())
                .then(|| login.and_then(|login| login.user.as_deref()).unwrap_or("default"))
        );
        state["is_truncated"] = json!(members.len() >= MEMBERS_MAX);
        Ok(state)
    };
    caller.run(work).await
}

async fn failovers(caller: Caller) -> Reply {
    let api = Arc::clone(&caller.api);
    let work = move |session: &Session, members: &Members| {
        let (stored, mut current) = (&session.watch.target.history, overview::failovers(members));
        stored.remember(&current);
        current.extend(lock(&api.sessions.live.incidents).clone());
        let mut all = stored.failovers();
        history::merge(&mut all, current);
        // A user gets only what the members would have told that user.
        all.retain(|failover| {
            members.values().any(|member| match failover.is_polled {
                true => !member.report.cluster.is_empty(),
                false => member.report.histories.contains_key(&failover.group),
            })
        });
        Ok(json!(all))
    };
    caller.run(work).await
}

#[derive(Deserialize)]
struct ChartQuery {
    /// An address; empty for all nodes.
    #[serde(default)]
    node: String,
    minutes: u16,
}

async fn charts(caller: Caller, Query(query): Query<ChartQuery>) -> Reply {
    let work = move |session: &Session, members: &Members| {
        // A login that only a sentinel has accepted may lack INFO on the data nodes.
        let may_see =
            members.values().any(|it| it.who.kind == Some(Kind::Node) && it.has_answered());
        let is_chosen = |node: &str| {
            let failure = members.get(node).and_then(|member| member.failure.as_ref());
            may_see
                && (query.node.is_empty() || query.node == node)
                && !matches!(
                    failure,
                    Some(Failure::Denied(_) | Failure::Untrusted | Failure::Unproven)
                )
        };
        let after = unix_ms() - 60_000 * i64::from(query.minutes);
        let history = &session.watch.target.history;
        Ok(json!(history.series(|series| series.chart(after, is_chosen, !query.node.is_empty()))))
    };
    caller.run(work).await
}

async fn users_and_settings(caller: Caller) -> Reply {
    caller.run(|session, members| Ok(json!(settings::read(&session.watch, members)))).await
}

#[derive(Deserialize)]
struct DataQuery {
    /// The prefix to break down, instead of all keys.
    focus: Option<Focus>,
}

async fn data(caller: Caller, Json(DataQuery { focus }): Json<DataQuery>) -> Reply {
    let api = Arc::clone(&caller.api);
    let work = move |session: &Session, members: &Members| {
        let mut survey = lock(if focus.is_some() { &session.opened } else { &session.survey });
        Ok(json!(survey.advance(&session.watch, members, &api.sessions.live, focus)))
    };
    caller.run(work).await
}

async fn show_hot_keys(caller: Caller) -> Reply {
    caller.run(|session, members| Ok(json!(hot_keys::read(&session.watch, members, false)))).await
}

async fn measure_hot_keys(caller: Caller, _: Json<Value>) -> Reply {
    caller.run(|session, members| Ok(json!(hot_keys::read(&session.watch, members, true)))).await
}

async fn slowlog(caller: Caller) -> Reply {
    let work = |_: &Session, members: &Members| {
        let (mut entries, mut errors) = (Vec::new(), Vec::new());
        for (node, member) in overview::Directory::new(members).distinct() {
            entries.extend(member.report.slowlog.iter().map(|entry| (node, entry)));
            errors.extend(member.report.slowlog_error.iter().map(|error| (node, error)));
        }
        entries.sort_by_key(|(_, entry)| std::cmp::Reverse(entry.time));
        entries.truncate(SLOW_COMMANDS_MAX);
        Ok(json!({ "entries": entries, "errors": errors }))
    };
    caller.run(work).await
}

async fn doctor(caller: Caller, _: Json<Value>) -> Reply {
    let work = |session: &Session, members: &Members| {
        let directory = overview::Directory::new(members);
        let all: Vec<_> = directory.distinct().map(|(_, member)| member.who.clone()).collect();
        Ok(json!((session.watch.target.doctor)(&all, &session.watch.options)))
    };
    caller.run(work).await
}

async fn switchover(caller: Caller, Json(order): Json<actions::Switchover>) -> Reply {
    caller
        .run(move |session, members| {
            actions::switch_over(&session.watch, members, &order).map(message)
        })
        .await
}

async fn process(caller: Caller, Json(order): Json<actions::ProcessOrder>) -> Reply {
    caller
        .run(move |session, members| actions::control(session, members, &order).map(message))
        .await
}

fn message(text: String) -> Value {
    json!({ "message": text })
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        let (status, text) = match self {
            Error::Login(text) => (StatusCode::UNAUTHORIZED, text),
            Error::Forbidden(text) => (StatusCode::FORBIDDEN, text),
            Error::Conflict(text) => (StatusCode::CONFLICT, text),
            Error::Unavailable(text) => (StatusCode::SERVICE_UNAVAILABLE, text),
        };
        let challenge =
            (status == StatusCode::UNAUTHORIZED).then_some([(header::WWW_AUTHENTICATE, "Session")]);
        (status, challenge, text).into_response()
    }
}
