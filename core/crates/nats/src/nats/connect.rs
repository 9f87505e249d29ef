//! The argument of `CONNECT`: the options and credentials of a client.
//!
//! All fields are optional. A second `CONNECT` changes only the fields that it contains, as in the original server.
//! Unknown fields are ignored; a field of the wrong type is an error. Unlike in the original server, field names are
//! case-sensitive: no known client uses another spelling.

use serde::Deserialize;
use serde_json::Value;

#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Connect {
    /// Whether the server answers every accepted operation with `+OK`.
    pub verbose: Option<bool>,
    /// Whether the server checks the subjects of published messages.
    pub pedantic: Option<bool>,
    /// Whether the client receives the messages that it published itself.
    pub echo: Option<bool>,
    /// Whether the client supports headers.
    pub headers: Option<bool>,
    /// Whether the client wants a 503 status for requests without a responder.
    pub no_responders: Option<bool>,
    /// 1 if the client accepts an `INFO` at any time.
    pub protocol: Option<i64>,
    pub user: Option<String>,
    pub pass: Option<String>,
    pub auth_token: Option<String>,
    /// The public key of the client.
    pub nkey: Option<String>,
    /// The signature of the nonce in `INFO`, made with that key.
    pub sig: Option<String>,
    /// The name of the client, for operators.
    pub name: Option<String>,
    /// The name of the client library, for operators.
    pub lang: Option<String>,
    /// The version of the client library, for operators.
    pub version: Option<String>,
}

impl Connect {
    /// Reads the JSON of a control line; `null` is an empty object. Returns `None` if it is not an object, or if a
    /// field has the wrong type.
    #[must_use]
    pub fn decode(line: &[u8]) -> Option<Self> {
        // Parsed as a `Value` first, so that a repeated field is not an error: the last one counts.
        match serde_json::from_slice(line).ok()? {
            Value::Null => Some(Self::default()),
            object @ Value::Object(_) => serde_json::from_value(object).ok(),
            Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Array(_) => None,
        }
    }

    /// Takes the fields that are absent here from the previous `CONNECT`.
    pub(super) fn or_previous(self, previous: Self) -> Self {
        Self {
            verbose: self.verbose.or(previous.verbose),
            pedantic: self.pedantic.or(previous.pedantic),
            echo: self.echo.or(previous.echo),
            headers: self.headers.or(previous.headers),
            no_responders: self.no_responders.or(previous.no_responders),
            protocol: self.protocol.or(previous.protocol),
            user: self.user.or(previous.user),
            pass: self.pass.or(previous.pass),
            auth_token: self.auth_token.or(previous.auth_token),
            nkey: self.nkey.or(previous.nkey),
            sig: self.sig.or(previous.sig),
            name: self.name.or(previous.name),
            lang: self.lang.or(previous.lang),
            version: self.version.or(previous.version),
        }
    }
}
