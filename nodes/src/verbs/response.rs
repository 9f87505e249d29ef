//! The responses of a node. With `--json`, they are printed as the node sent them; otherwise they are read as a type.

use super::output::{Table, print};
use super::request::RequestError;
use crate::cli::NodeArguments;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;
use std::fmt;
use std::marker::PhantomData;

/// A response of a node, or a part of one, that can be read as a `T`.
///
/// It is displayed as the JSON that the node sent: a node of a later release may send fields that this version does not
/// know.
pub(super) struct NodeResponse<T> {
    json: Value,
    read_as: PhantomData<fn() -> T>,
}

impl<T> NodeResponse<T> {
    pub(super) const fn new(json: Value) -> Self {
        Self { json, read_as: PhantomData }
    }

    pub(super) const fn json(&self) -> &Value {
        &self.json
    }

    pub(super) fn into_json(self) -> Value {
        self.json
    }
}

impl<T: DeserializeOwned> NodeResponse<T> {
    /// # Errors
    /// When the node sent something else than this version expects.
    pub(super) fn read(&self) -> Result<T, RequestError> {
        T::deserialize(&self.json).map_err(RequestError::Unreadable)
    }

    /// Prints the JSON or the text, depending on `--json`.
    pub(super) fn print(
        &self,
        node: &NodeArguments,
        text: impl FnOnce(T) -> String,
    ) -> Result<(), RequestError> {
        print(&if node.json { self.to_string() } else { text(self.read()?) });
        Ok(())
    }

    /// Prints the JSON or a row of a table, depending on `--json`.
    pub(super) fn print_row(
        &self,
        node: &NodeArguments,
        table: &mut Table,
        row: impl FnOnce(T) -> String,
    ) -> Result<(), RequestError> {
        if node.json {
            print(&self.to_string())
        } else {
            table.row(&row(self.read()?))
        }
        Ok(())
    }
}

impl<T: DeserializeOwned + Serialize> NodeResponse<T> {
    /// One response for those of all partitions. A single one stays as the node sent it.
    pub(super) fn merged(responses: Vec<Self>, add: impl Fn(&mut T, T)) -> Result<Self, RequestError> {
        let mut responses = responses.into_iter();
        let first = responses.next().unwrap_or(Self::new(Value::Null));
        if responses.len() == 0 {
            return Ok(first);
        }

        let mut all = first.read()?;
        for response in responses {
            add(&mut all, response.read()?);
        }
        serde_json::to_value(all).map(Self::new).map_err(RequestError::Unreadable)
    }
}

impl<T> fmt::Display for NodeResponse<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.json.fmt(f)
    }
}

impl<T> Serialize for NodeResponse<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.json.serialize(serializer)
    }
}

impl<'de, T> Deserialize<'de> for NodeResponse<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Value::deserialize(deserializer).map(Self::new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cloudlysis_backends::admin::messages::aggregates::GapAccepted;
    use serde_json::json;

    #[test]
    fn a_response_keeps_fields_of_later_releases() {
        let response: NodeResponse<GapAccepted> = NodeResponse::new(json!({ "changed": true, "added": 1 }));
        assert_eq!(response.to_string(), r#"{"added":1,"changed":true}"#);
        assert_eq!(response.read().expect("a response"), GapAccepted { changed: true });
    }

    #[test]
    fn a_response_of_another_version_is_an_error() {
        let error =
            NodeResponse::<GapAccepted>::new(json!({ "done": true })).read().expect_err("another version");
        assert_eq!(error.exit_code(), 1);
        assert_eq!(
            error.to_string(),
            "the response of the node cannot be read (missing field `changed`): the node and the command line may have \
             different versions"
        );
    }
}
