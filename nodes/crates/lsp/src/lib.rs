//! A server for the Language Server Protocol. It has no rules of its own.
//!
//! | what the editor gets | comes from | module |
//! |---|---|---|
//! | diagnostics | the checks of `validate` | `project` |
//! | keys and their help | the JSON Schema of manifests | `schema` |
//! | names and their definitions | the files | `symbols`, `references` |
//! | fields and their types | the type checker | `expression` |
//!
//! A half-written file is repaired first (`recovery`). One thread does all the work, and requests come before diagnostics.

mod completion;
mod cursor;
mod expression;
mod hover;
mod positions;
mod project;
mod recovery;
mod references;
mod schema;
mod server;
mod symbols;

pub use server::Server;

use cloudlysis_core::manifest::Overrides;
use lsp_server::{Connection, ErrorCode, Message, Notification, Request, Response};
use serde_json::json;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

/// Diagnostics wait this long for a request that belongs to the same keystroke.
const QUIET: Duration = Duration::from_millis(20);
/// How often an idle server looks for files that other programs have changed.
const POLL_EVERY: Duration = Duration::from_secs(2);

/// Serves one editor on standard input and output.
///
/// # Errors
/// If the editor does not follow the protocol.
pub fn run(overrides: Overrides) -> io::Result<()> {
    let (connection, threads) = Connection::stdio();
    let capabilities = json!({
        "textDocumentSync": { "openClose": true, "change": 1 },
        "completionProvider": { "triggerCharacters": [".", "?"] },
        "hoverProvider": true,
        "definitionProvider": true,
    });
    connection.initialize(capabilities).map_err(io::Error::other)?;

    serve(&connection, Server::new(overrides))?;
    drop(connection);
    threads.join()
}

fn serve(connection: &Connection, mut server: Server) -> io::Result<()> {
    let send = |message: Message| connection.sender.send(message).map_err(io::Error::other);
    let mut timeout = POLL_EVERY;

    loop {
        match connection.receiver.recv_timeout(timeout) {
            Ok(Message::Request(request)) if request.method == "shutdown" => {
                send(Response::new_ok(request.id, ()).into())?;
                return wait_for_exit(connection);
            }
            Ok(Message::Request(request)) => send(respond(&mut server, request).into())?,
            Ok(Message::Notification(Notification { method, .. })) if method == "exit" => {
                return Err(io::Error::other("`exit` came without `shutdown`"));
            }
            Ok(Message::Notification(Notification { method, params })) => {
                server.notify(&method, &params);
                timeout = QUIET;
            }
            Ok(Message::Response(_)) => {}
            Err(error) if error.is_disconnected() => return Ok(()),
            Err(_) => {
                publish_diagnostics(connection, &mut server)?;
                timeout = POLL_EVERY;
            }
        }
    }
}

fn publish_diagnostics(connection: &Connection, server: &mut Server) -> io::Result<()> {
    for params in server.changed_diagnostics() {
        let notification = Notification { method: "textDocument/publishDiagnostics".to_owned(), params };
        connection.sender.send(notification.into()).map_err(io::Error::other)?;
    }
    Ok(())
}

/// The connection ends after `exit`.
fn wait_for_exit(connection: &Connection) -> io::Result<()> {
    for message in &connection.receiver {
        if let Message::Request(request) = message {
            let refusal = Response::new_err(
                request.id,
                ErrorCode::InvalidRequest as i32,
                "the server has shut down".to_owned(),
            );
            connection.sender.send(refusal.into()).map_err(io::Error::other)?;
        }
    }
    Ok(())
}

fn respond(server: &mut Server, Request { id, method, params }: Request) -> Response {
    match catch_unwind(AssertUnwindSafe(|| server.request(&method, &params))) {
        Ok(Some(result)) => Response::new_ok(id, result),
        Ok(None) => {
            Response::new_err(id, ErrorCode::MethodNotFound as i32, format!("{method} is not supported"))
        }
        Err(_) => Response::new_err(
            id,
            ErrorCode::InternalError as i32,
            "an internal error; the log has its place".to_owned(),
        ),
    }
}
