//! Reads the listeners and their TLS settings from the configuration.

use super::fields::{Field, no_effect, read_fields};
use super::value::{Node, Problem, Value, duration};
use crate::server::options::{HandshakeFirst, Listen, TlsOptions, WebsocketOptions};
use std::path::PathBuf;
use std::time::Duration;

/// The default time limit of the original server for a TLS handshake.
pub(crate) const TLS_TIMEOUT_DEFAULT: Duration = Duration::from_secs(2);
/// With `auto`, how long the original server waits for the client to begin a TLS handshake.
const FIRST_WITHIN_DEFAULT: Duration = Duration::from_millis(50);

/// Reads a port; -1 means any free port.
pub(super) fn port(node: &Node) -> Result<u16, Problem> {
    if node.integer()? == -1 { Ok(0) } else { node.number() }
}

/// Reads `host:port` or a port into `listen`. Without a host, the previous one stays.
pub(super) fn address(node: &Node, listen: &mut Listen) -> Result<(), Problem> {
    let text = match &node.value {
        Value::Integer(_) => {
            listen.port = port(node)?;
            return Ok(());
        }
        Value::Bool(_) | Value::Float(_) | Value::Text(_) | Value::List(_) | Value::Map(_) => node.text()?,
    };

    let invalid = || node.problem(format!("could not parse address string {text:?}"));
    let (host, port) = text.rsplit_once(':').ok_or_else(invalid)?;
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    // -1 means any free port, which is port 0 for the operating system.
    listen.port = if port == "-1" { 0 } else { port.parse().map_err(|_| invalid())? };
    if !host.is_empty() {
        host.clone_into(&mut listen.host);
    }
    Ok(())
}

/// Reads a `tls` map. Errors of single fields go to `problems`; a missing certificate or key is returned as the error.
/// It also returns whether the certificate of a client selects its user.
pub(super) fn tls(node: &Node, problems: &mut Vec<Problem>) -> Result<(TlsOptions, bool), Problem> {
    let mut certificates = None;
    let mut key_file = None;
    let mut authorities = None;
    let mut verify = false;
    let mut maps_certificates = false;
    let mut timeout = TLS_TIMEOUT_DEFAULT;
    let mut first = HandshakeFirst::No;

    read_fields(node.map()?, problems, |key, node, _| {
        let path = || node.text().map(PathBuf::from).map(Some);
        match key {
            "cert_file" => certificates = path()?,
            "key_file" => key_file = path()?,
            "ca_file" => authorities = path()?,
            "verify" => verify = node.bool()?,
            "verify_and_map" => maps_certificates = node.bool()?,
            "timeout" => timeout = node.duration()?,
            "handshake_first" | "first" | "immediate" => first = handshake_first(node)?,
            // This server supports only TLS 1.2 and 1.3.
            "min_version" if matches!(node.text()?.as_str(), "1.2") => {}
            "insecure"
            | "cipher_suites"
            | "curve_preferences"
            | "min_version"
            | "verify_cert_and_check_known_urls"
            | "connection_rate_limit"
            | "pinned_certs"
            | "certs"
            | "cert_store"
            | "cert_match_by"
            | "cert_match"
            | "ca_certs_match"
            | "ocsp_peer"
            | "allow_insecure_cipher_suites"
            | "cert_match_skip_invalid" => return Ok(Field::Unsupported),
            _ => return Ok(Field::Unknown),
        }
        Ok(Field::Read)
    });

    let missing = |field: &str| node.problem(format!("missing '{field}' in TLS configuration"));
    let options = TlsOptions {
        certificates: certificates.ok_or_else(|| missing("cert_file"))?,
        key: key_file.ok_or_else(|| missing("key_file"))?,
        authorities,
        verify: verify || maps_certificates,
        timeout,
        first,
        optional: false,
    };
    Ok((options, maps_certificates))
}

/// Reads whether the TLS handshake comes before `INFO`: a switch, or how long to wait for the client to begin it.
fn handshake_first(node: &Node) -> Result<HandshakeFirst, Problem> {
    let word = match &node.value {
        Value::Bool(true) => return Ok(HandshakeFirst::Yes),
        Value::Bool(false) => return Ok(HandshakeFirst::No),
        Value::Integer(_) | Value::Float(_) | Value::Text(_) | Value::List(_) | Value::Map(_) => {
            node.text()?
        }
    };
    if matches!(word.as_str(), "auto" | "auto_fallback") {
        return Ok(HandshakeFirst::Within(FIRST_WITHIN_DEFAULT));
    }
    let timeout = duration(&word).map(HandshakeFirst::Within);
    timeout.ok_or_else(|| node.problem(format!("field \"handshake_first\" value {word:?} is invalid")))
}

/// Reads the WebSocket listener. Returns `None` if it has no port.
pub(super) fn websocket(
    node: &Node,
    problems: &mut Vec<Problem>,
    warnings: &mut Vec<String>,
) -> Result<Option<WebsocketOptions>, Problem> {
    let mut listen = Listen { host: "0.0.0.0".to_owned(), port: 0 };
    let mut encryption = None;
    let mut no_tls = false;
    let mut has_port = false;
    let mut handshake_timeout = TLS_TIMEOUT_DEFAULT;

    read_fields(node.map()?, problems, |key, node, problems| {
        match key {
            "listen" => {
                address(node, &mut listen)?;
                has_port = true;
            }
            "port" => {
                listen.port = port(node)?;
                has_port = node.integer()? != 0;
            }
            "host" | "net" => listen.host = node.text()?,
            "tls" => match tls(node, problems)? {
                (options, false) => encryption = Some(options),
                (_, true) => {
                    return Err(node.problem("verify_and_map in websocket is not supported by this server"));
                }
            },
            "no_tls" => no_tls = node.bool()?,
            "handshake_timeout" => handshake_timeout = node.duration()?,
            // Compression is optional for a server, so clients work without it.
            "compression" => warnings.extend(node.bool()?.then(|| no_effect(key, node))),
            // `false` asks for no check, so only `true` is unsupported.
            "same_origin" if !node.bool()? => {}
            "advertise" | "same_origin" | "allowed_origins" | "allowed_origin" | "authorization"
            | "no_auth_user" | "jwt_cookie" | "user_cookie" | "pass_cookie" | "token_cookie" | "headers"
            | "ping_interval" => {
                return Ok(Field::Unsupported);
            }
            _ => return Ok(Field::Unknown),
        }
        Ok(Field::Read)
    });

    if has_port && encryption.is_none() && !no_tls {
        return Err(node.problem("websocket requires TLS configuration"));
    }
    let tls = if no_tls { None } else { encryption };
    Ok(has_port.then_some(WebsocketOptions { listen, tls, handshake_timeout }))
}
