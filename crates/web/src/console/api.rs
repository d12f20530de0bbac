//! The JSON API behind the page. Whatever has an effect is a POST with a JSON body, which no HTML form can send.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use serde_json::{Value, json};

use super::overview::{self, Overview};
use super::session::{Credentials, Session, Sessions};
use super::watch::{MEMBERS_MAX, Members};
use super::{Error, actions, unix_ms};
use crate::Peer;
use crate::serve::Pool;

const TIMEOUT: Duration = Duration::from_secs(50);
const SLOW_COMMANDS_MAX: usize = 200;

type Reply = Result<Json<Value>, Error>;

struct Api {
    sessions: Sessions,
    requests: Pool,
    /// Each attempt connects to every member, so few run at once.
    logins: Pool,
}

pub fn routes(sessions: Sessions) -> Router {
    let api = Api { sessions, requests: Pool::new(16, TIMEOUT), logins: Pool::new(2, TIMEOUT) };
    Router::new()
        .route("/api/state", get(state))
        .route("/api/failovers", get(failovers))
        .route("/api/slowlog", get(slowlog))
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
    let work = |session: &Session, members: &Members| {
        let login = session.watch.options.login.as_ref();
        let mut state = json!(Overview::new(members));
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
    caller.run(|_, members| Ok(json!(overview::failovers(members)))).await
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
