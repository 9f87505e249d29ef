//! A server for the Language Server Protocol. It has no rules of its own.
//!
//! | what the editor gets | comes from | module |
//! |---|---|---|
//! | diagnostics | the checks of `validate` | `project` |
//! | keys and their help | the JSON Schema of manifests | `schema` |
//! | names and their definitions | the files | `symbols`, `references` |
//! | references, and the edits of a rename | the same, and the checks of `validate` | `occurrences`, `rename` |
//! | fields and their types | the type checker | `expression` |
//!
//! A half-written file is repaired first (`recovery`). One thread does all the work, and requests come before diagnostics.

mod completion;
mod cursor;
mod expression;
mod hover;
mod occurrences;
mod positions;
mod project;
mod recovery;
mod references;
mod rename;
mod schema;
mod server;
mod symbols;
mod transport;

pub use server::{RequestError, Server};

use cloudlysis_core::manifest::Overrides;
use lsp_server::{ErrorCode, Message, Notification, Request};
use serde_json::{Value, json};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::Duration;
use transport::Unreadable;

/// Diagnostics wait this long for a request that belongs to the same keystroke.
const QUIET: Duration = Duration::from_millis(20);
/// How often an idle server looks for files that other programs have changed.
const POLL_EVERY: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Starting,
    Running,
    ShutDown,
}

/// Serves one editor on standard input and output.
///
/// # Errors
/// If the output is closed, or if the editor sends `exit` without `shutdown`.
pub fn run(overrides: Overrides) -> io::Result<()> {
    let messages = read_in_thread();
    let mut server = Server::new(overrides);
    let mut phase = Phase::Starting;
    let mut timeout = POLL_EVERY;

    loop {
        match messages.recv_timeout(timeout) {
            Ok(Ok(Message::Request(request))) => send(respond(&mut server, &mut phase, request))?,
            Ok(Ok(Message::Notification(Notification { method, .. }))) if method == "exit" => {
                return match phase {
                    Phase::ShutDown => Ok(()),
                    Phase::Starting | Phase::Running => {
                        Err(io::Error::other("`exit` came without `shutdown`"))
                    }
                };
            }
            Ok(Ok(Message::Notification(Notification { method, params }))) if phase == Phase::Running => {
                without_panic(|| server.notify(&method, &params));
                timeout = QUIET;
            }
            Ok(Ok(Message::Notification(_) | Message::Response(_))) => {}
            Ok(Err((code, reason))) => send(failure(&Value::Null, code, &reason))?,
            Err(RecvTimeoutError::Disconnected) => return Ok(()),
            Err(RecvTimeoutError::Timeout) => {
                if phase == Phase::Running {
                    publish_diagnostics(&mut server)?;
                }
                timeout = POLL_EVERY;
            }
        }
    }
}

fn read_in_thread() -> Receiver<Result<Message, Unreadable>> {
    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || {
        let mut input = io::stdin().lock();
        while let Ok(Some(message)) = transport::read(&mut input)
            && sender.send(message).is_ok()
        {}
    });
    receiver
}

fn send(mut message: Value) -> io::Result<()> {
    message["jsonrpc"] = "2.0".into();
    transport::write(&mut io::stdout().lock(), &message)
}

/// A fault in one file must not end the server. The log has the place of the panic.
fn without_panic<T>(work: impl FnOnce() -> T) -> Option<T> {
    catch_unwind(AssertUnwindSafe(work)).ok()
}

fn publish_diagnostics(server: &mut Server) -> io::Result<()> {
    for params in without_panic(|| server.changed_diagnostics()).unwrap_or_default() {
        send(json!({ "method": "textDocument/publishDiagnostics", "params": params }))?;
    }
    Ok(())
}

fn failure(id: &Value, code: ErrorCode, message: &str) -> Value {
    json!({ "id": id, "error": { "code": code as i32, "message": message } })
}

fn respond(server: &mut Server, phase: &mut Phase, Request { id, method, params }: Request) -> Value {
    let id = json!(id);
    let result = match (*phase, method.as_str()) {
        (Phase::Starting, "initialize") => {
            *phase = Phase::Running;
            Some(Ok(server.initialize(&params)))
        }
        (Phase::Starting, _) => {
            return failure(&id, ErrorCode::ServerNotInitialized, "`initialize` must come first");
        }
        (Phase::Running, "initialize") => {
            return failure(&id, ErrorCode::InvalidRequest, "the server is already initialized");
        }
        (Phase::Running, "shutdown") => {
            *phase = Phase::ShutDown;
            Some(Ok(Value::Null))
        }
        (Phase::Running, _) => without_panic(|| server.request(&method, &params)),
        (Phase::ShutDown, _) => return failure(&id, ErrorCode::InvalidRequest, "the server has shut down"),
    };

    match result {
        Some(Ok(result)) => json!({ "id": id, "result": result }),
        Some(Err(RequestError::Unsupported)) => {
            failure(&id, ErrorCode::MethodNotFound, &format!("{method} is not supported"))
        }
        Some(Err(RequestError::Refused(why))) => failure(&id, ErrorCode::RequestFailed, &why),
        None => failure(&id, ErrorCode::InternalError, "an internal error; the log has its place"),
    }
}
