//! Parses the JSON bodies of requests.

use serde::de::DeserializeOwned;

/// Parses a JSON object. `fields` is the end of the error message for other JSON values: it names the expected fields.
///
/// # Errors
/// A message that says what is wrong with the body.
pub fn object<T: DeserializeOwned>(text: &[u8], fields: &str) -> Result<T, String> {
    // serde also accepts a list, and assigns its values to the fields of a struct by their order.
    if text.trim_ascii_start().first() != Some(&b'{') {
        return Err(format!("the body must be a JSON object{fields}"));
    }
    serde_json::from_slice(text).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::object;
    use serde::Deserialize;

    #[derive(Deserialize, Debug, PartialEq)]
    struct CommandBody {
        command: String,
        #[serde(default)]
        payload: u64,
    }

    #[test]
    fn a_body_that_is_not_an_object_is_refused() {
        let parse = |text: &str| object::<CommandBody>(text.as_bytes(), " with `command`");
        let expected = CommandBody { command: "add".into(), payload: 1 };
        assert_eq!(parse(" \n{\"payload\": 1, \"command\": \"add\"}"), Ok(expected));
        for text in ["[\"add\", 1]", " []", "\"add\"", "7", "null", "", "add"] {
            assert_eq!(
                parse(text),
                Err("the body must be a JSON object with `command`".to_owned()),
                "{text}"
            );
        }
        assert!(parse("{}").is_err_and(|error| error.starts_with("missing field `command`")));
    }
}
