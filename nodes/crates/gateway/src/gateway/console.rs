//! Serves the files of the console. They contain no data, so they need no credentials.
//!
//! `npm run build` in `nodes/console` writes them, and they are committed, so that a build needs only Rust. The console keeps
//! its route after the `#` of the address, and all its addresses are relative. So a proxy can serve it under any path.

use super::precondition;
use axum::Router;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::get;
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use cloudlysis_console::FILES;
use cloudlysis_process::settings::{Key, Settings};
use cloudlysis_process::token::digest;

/// The page shows payloads and holds a token. So it runs only its own script, and sends nothing to other origins.
const POLICY: &str =
    "default-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; object-src 'none'";

pub fn is_served(settings: &Settings) -> bool {
    settings.text(Key::Console) != "off"
}

pub fn router(settings: &Settings) -> Router {
    if !is_served(settings) {
        return Router::new();
    }
    let router = Router::new().route("/console", get(Redirect::temporary("console/")));
    FILES.into_iter().fold(router, |router, (path, kind, content)| {
        router.route(path, get(async move |headers: HeaderMap| file(kind, content, &headers)))
    })
}

/// A browser must ask each time whether a file has changed. Otherwise it would run an old script after an upgrade.
fn file(kind: &'static str, content: &'static str, request: &HeaderMap) -> Response {
    let hash = BASE64_URL_SAFE_NO_PAD.encode(digest(content));
    let headers = [
        (header::CONTENT_TYPE, kind),
        (header::CACHE_CONTROL, "no-cache"),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "same-origin"),
        (header::ETAG, &format!("\"{hash}\"")),
    ];
    if precondition::has_current(request, &hash) {
        (StatusCode::NOT_MODIFIED, headers).into_response()
    } else {
        (headers, content).into_response()
    }
}
