//! `GET /v1/openapi.json`: the OpenAPI description of the application.
//!
//! `dev` can replace the application while the gateway runs. So each request compares the application with the one that the last
//! description is of.

use super::admission::Permit;
use super::precondition;
use crate::openapi::Description;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use cloudlysis_core::manifest::App;
use cloudlysis_process::application::CurrentApp;
use std::sync::{Arc, Mutex, PoisonError};

/// The description of the current application.
pub(super) struct CurrentDescription {
    app: CurrentApp,
    last: Mutex<Option<(Arc<App>, Arc<Description>)>>,
}

impl CurrentDescription {
    pub(super) fn new(app: CurrentApp) -> Self {
        Self { app, last: Mutex::new(None) }
    }

    fn get(&self) -> Arc<Description> {
        let app = (self.app)();
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        match &*last {
            Some((described, description)) if Arc::ptr_eq(described, &app) => Arc::clone(description),
            _ => {
                let description = Arc::new(Description::of(&app));
                *last = Some((app, Arc::clone(&description)));
                description
            }
        }
    }
}

pub(super) fn show(permit: &Permit<'_>, headers: &HeaderMap) -> Response {
    let description = permit.description().get();
    let tag = [(header::ETAG, format!("\"{}\"", description.hash))];
    if precondition::has_current(headers, &description.hash) {
        return (StatusCode::NOT_MODIFIED, tag).into_response();
    }
    let json = [(header::CONTENT_TYPE, "application/json")];
    (tag, json, description.json.clone()).into_response()
}
