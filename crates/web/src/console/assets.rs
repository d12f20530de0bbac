//! The page's files, embedded in the binary.

use axum::Router;
use axum::http::header::CONTENT_TYPE;
use axum::routing::get;

macro_rules! embed {
    ($($name:literal),+) => {
        [$(($name, include_str!(concat!("../../assets/", $name)))),+]
    };
}

pub fn routes() -> Router {
    let files = embed!(
        "index.html",
        "icon.svg",
        "console.css",
        "actions.js",
        "api.js",
        "charts.js",
        "data.js",
        "diagram.js",
        "dom.js",
        "failovers.js",
        "format.js",
        "hotkeys.js",
        "main.js",
        "overview.js",
        "reports.js",
        "services.js",
        "settings.js",
        "slots.js"
    );
    files.into_iter().fold(Router::new(), |routes, (name, content)| {
        let (path, kind) = match name.rsplit('.').next() {
            Some("html") => ("", "text/html; charset=utf-8"),
            Some("css") => (name, "text/css; charset=utf-8"),
            Some("svg") => (name, "image/svg+xml"),
            _ => (name, "text/javascript; charset=utf-8"),
        };
        routes.route(&format!("/{path}"), get(([(CONTENT_TYPE, kind)], content)))
    })
}
