//! Decides which changes of the configuration can take effect while the server runs.
//!
//! These are authentication, permissions and the limits of the client protocol. All other changes need a restart. If a
//! reload contains such a change, it is refused completely.

use super::settings::Settings;

/// Returns an error with the names of the changed settings that need a restart.
pub(super) fn is_possible(old: &Settings, new: &Settings) -> Result<(), String> {
    let old_options = &old.options;
    let new_options = &new.options;
    let fields = [
        ("listen", old_options.listen == new_options.listen),
        ("server_name", old_options.server_name == new_options.server_name),
        ("server_tags", old_options.tags == new_options.tags),
        ("max_pending", old_options.pending_bytes_max == new_options.pending_bytes_max),
        ("write_deadline", old_options.write_deadline == new_options.write_deadline),
        ("jetstream", old_options.jetstream == new_options.jetstream),
        ("accounts", old_options.auth.account_settings() == new_options.auth.account_settings()),
        ("tls", old_options.tls == new_options.tls),
        ("websocket", old_options.websocket == new_options.websocket),
        ("http", old_options.monitor == new_options.monitor),
        ("lame_duck_duration", old_options.lame_duck == new_options.lame_duck),
        ("pid_file", old.pid_file == new.pid_file),
        ("ports_file_dir", old.ports_file_dir == new.ports_file_dir),
        ("log_file", old.log.file == new.log.file),
        ("logtime", old.log.time == new.log.time),
        ("debug", (old.log.debug, old.log.trace) == (new.log.debug, new.log.trace)),
    ];

    let changed: Vec<&str> = fields.iter().filter(|(_, is_equal)| !is_equal).map(|(name, _)| *name).collect();
    if changed.is_empty() {
        Ok(())
    } else {
        Err(format!("config reload not supported for {}", changed.join(", ")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cloudlysis_nats_core::nats::Auth;

    #[test]
    fn only_some_settings_can_be_reloaded() {
        let old = Settings::default();
        let mut new = old.clone();
        new.options.auth = Auth::token("t");
        new.options.limits.payload_bytes_max = 1;
        assert_eq!(is_possible(&old, &new), Ok(()));
        new.options.listen.port += 1;
        new.log.debug = true;
        let expected = "config reload not supported for listen, debug";
        assert_eq!(is_possible(&old, &new), Err(expected.to_owned()));
    }
}
