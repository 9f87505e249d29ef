//! The exit codes in the help of every command, and the reference `docs/reference/cli.md`, which is generated from the same help.
//!
//! A test compares the page with the program. `CLOUDLYSIS_WRITE_DOCS=1` writes it.

use super::{COMMON, Cli};
use clap::{Arg, ArgMatches, Command, CommandFactory as _, FromArgMatches as _};

/// The exit codes of all commands, and their meaning.
const EXIT_CODES: [(u8, &str); 7] = [
    (0, "success"),
    (1, "failed"),
    (2, "invalid argument, setting or file"),
    (3, "not found"),
    (4, "conflict with the current state"),
    (5, "not authenticated, or denied"),
    (6, "unavailable, or the outcome is unknown: try again"),
];

/// The JSON that a command prints with `--json`. Lists print one object on each line.
const JSON: [(&str, &str); 86] = [
    ("access check", "`allowed`, `tenant_id`, `rule`, `reason`, `row`, `steps`"),
    ("aggregate accept-gap", "`changed`"),
    ("aggregate claim", "on each line `tenant_id`, `id`, `problem`"),
    (
        "aggregate erase",
        "as a line of `erasure ls`, and `changed`, `messages_left`, `waits_for`, `waits_for_replica`",
    ),
    (
        "aggregate show",
        "`aggregate`, `id`, `tenant_id`, `version`, `stream_seq`, `state`, `is_erased`, `problem`, `has_gap`",
    ),
    ("audit effects", "`counts` (effect → verdict → number), `doubtful` (effects), `stream`"),
    (
        "audit lost",
        "on each line `saga`, `correlation`, `tenant_id`, `status`, `began_seq`, `reacted_seq`, `brought_seq`, `work`",
    ),
    ("backup", "on each line `result`, `kind`, `name`, `bytes`"),
    (
        "batch ls",
        "on each line `batch`, `tenant_id`, `action`, `dry_run`, `reason`, `per_second`, `state`, `stopped_because`, `created_at`, `ended_at`, `items`, `done`, `unchanged`, `skipped`, `refused`",
    ),
    ("batch items", "on each line `saga` and `correlation`, or `command_id`; `outcome`, `detail`"),
    (
        "batch migrate, cancel, kill, restart, pause, resume, signal, retry, retry-stuck, settle, show, stop",
        "on each line one batch, as `batch ls`",
    ),
    ("bench broker", "an array with one object for each measurement"),
    ("bench cost", "one object for each operation"),
    ("bench gateway", "one object for each measurement"),
    ("bench saga", "one object with all figures"),
    ("bench view", "one object for each measurement"),
    ("clock show, advance", "`now`, `ahead_ms`, `next` (`at`, `what`), `unfinished`"),
    (
        "command",
        "`command_id`, `version`, `stream_seq`, `position`, `duplicate`, `reply`; with `--wait` also `saga` (`name`, `id`, `status`, `result`, `url`); if it was refused, `status`, `code`, `detail`; with `--from` only `rows`, `accepted`, `accepted_before`, `valid`, `rejected`, `finished`, `rejects_file`",
    ),
    ("dlq discard", "on each line one selection, as `dlq selections`"),
    ("dlq edit", "`key`, `messages`, `changed`"),
    (
        "dlq groups",
        "on each line `node`, `group`, `kind`, `pattern`, `example`, `definition`, `keys`, `messages`, `since`, `last`",
    ),
    ("dlq ls", "on each line `node`, `key`, `tenant_id`, `messages`, `since`, `cause`, `group`, `selection`"),
    ("dlq purge", "on each line one selection, as `dlq selections`"),
    ("dlq replay", "on each line one selection, as `dlq selections`"),
    ("dlq select", "on each line one selection, as `dlq selections`"),
    (
        "dlq selections",
        "on each line `selection`, `state`, `reason`, `selected_at`, `keys`, `left`, `released`, `failed`, `given_back`, `applied`, `in_flight`, `returned`, `superseded`, `discarded`, `by_hand`",
    ),
    (
        "dlq show",
        "on each line `node`, `position`, `stream`, `stream_seq`, `subject`, `headers`, `parked_at`, `cause`, `edited`, `payload_bytes`, `payload`, and on the first one `failed_line`",
    ),
    ("dlq skip", "`key`, `messages`, `changed`"),
    ("dlq unselect", "one selection, as `dlq selections`"),
    (
        "doctor",
        "`ok`, `nodes`, `findings` (each with `severity`, `check`, `subject`, `problem`, `advice`), `capacity` (each with `subject`, `used_bytes`, `limit_bytes`, `days_until_full`)",
    ),
    (
        "effect ls",
        "on each line `effect`, `command_id`, `tenant_id`, `stage`, `outcome`, `reason`, `attempts`, `ambiguous`, `in_doubt`, `since`, `last`, `saga`, `intervention`, `abandoned`, `needs_may_repeat`",
    ),
    (
        "effect retry",
        "on each line `effect`, `stage`, `outcome`, `changed`, `warning`; with `--parked` one object: `retried`, `refused`, `warned`, `left_out`",
    ),
    ("deploy", "as `plan`"),
    ("rollback", "as `plan`"),
    ("effect migrate", "as `effect settle`"),
    ("effect settle", "`effect`, `stage`, `outcome`, `changed`, `warning`"),
    (
        "effect show",
        "as a line of `effect ls`, and `payload`, `correlation_id`, `failures`, `idempotency_key`, `request`, `response`, `requested_by`",
    ),
    ("erasure apply", "on each line as `aggregate erase`"),
    (
        "erasure ls",
        "on each line `tenant_id`, `aggregate`, `id`, `stream_seq`, `reason`, `requested_by`, `requested_at`, `finished`, `clean`, `places` (each with `place`, `clean_at`, `remedy`, `is_awaited`), `instances`, `blocked_views`, `still_holds`",
    ),
    (
        "event ls, tail",
        "on each line `seq`, `stored_at`, `tenant_id`, `aggregate`, `id`, `caller`, `kind`, and as `kind` says: `events`: `version`, `command_id`, `events`; `refused`: `version`, `command_id`, `code`, `message`; `gaps_accepted`: `version`, `gaps`, `reason`; `unreadable`: `error`",
    ),
    ("event show", "as a line of `event ls`, and `subject`, `headers`, `payload_bytes`, `payload`"),
    ("member ls", "on each line `kind`, `name`, `store`, `state`, `since`, `reason`"),
    ("member retire", "on each line `kind`, `name`, `changed`"),
    ("node drain", "`clean`, `in_flight`, `waiting`, `nodes`"),
    (
        "node ls",
        "on each line `name`, `ready`, `reasons`, `warnings`, `catching_up`, `uptime_s`, `info`, `gauges`",
    ),
    ("node reload", "`changed`, `elsewhere` (each with `kind`, `name`, `change`), `in_flight`"),
    ("partition detach, reseed", "`journal`, `store`"),
    (
        "partition ls",
        "on each line `journal`, `owner`, `replicas` (each with `name`, `role`, `seq`, `lag`), `takeovers`, `last_seq`, `bytes`",
    ),
    ("partition split", "`partition`, `journal`, `tenants`, `changed`"),
    (
        "query",
        "on each line `id`, `row`, `seq`; for one row also `version` of its aggregate; with `--count` only `count`, `count_exact`",
    ),
    ("restore", "as `backup`"),
    (
        "saga causes",
        "`complete`, `causes` (each with `cause`, `description`, `advice`, `needs_decision`, `saga`, `step`, `effect`, `upstream`, `dead_letter_group`, `instances`, `tenants`, `has_more_tenants`, `error`, `since`, `next_attempt_at`)",
    ),
    (
        "saga export",
        "on each line `saga`, `correlation`, `tenant_id`, `truncated`, `blocked`, `entries`, `newest`; also without `--json`",
    ),
    (
        "saga ls",
        "on each line `saga`, `correlation`, `tenant_id`, `status`, `paused`, `quarantined`, `started_at`, `ended_at`, `stuck`, `step`, `cause`, `fields`, `failing_effect`, `run`, `version`",
    ),
    (
        "saga replay",
        "`messages`, `begun`, `reacted`, `known`, `ended`, `held_back`, `forgotten`, `nobody`, `unreadable`",
    ),
    ("saga restart", "`status`, `paused`, `changed`, `asks`, `keeps`, `leftovers`"),
    (
        "saga pause, resume, cancel, kill, migrate, retry",
        "`status`, `paused`, `changed`, `released`; `kill` also `still_open`; `migrate --dry-run`: `changes`, `obstacle`, `complete`, `comparison`, `different_state`",
    ),
    (
        "saga show",
        "the instance with its state; also without `--json`. With `--history`: `truncated`, `steps` (each with `at`, `kind`, `name`, `detail`, `failed`, `work_id`, `event`, `requests`, `timers`, `status`)",
    ),
    ("saga signal", "`signal_id`, `stream_seq`, `duplicate`; also without `--json`"),
    (
        "saga totals",
        "`complete`, `totals` (each with `saga`, `status`, `paused`, `stuck`, `step`, `instances`), `tenants`, `has_more_tenants`, `searchable`",
    ),
    (
        "saga why",
        "`status`, `paused`, `intervention`, `quarantined`, `waits_for`, `causes`, `still_open`, `run`, `waiting_starts`, `inbox`, `ignored_starts`",
    ),
    (
        "schedule ls",
        "on each line `schedule`, `tenant_id`, `when`, `overlap`, `next_at`, `fired`, `running`, `queued_at`, `paused`, `backfill`, `asked`, `counts`, `error`",
    ),
    (
        "schedule pause, resume, trigger, backfill, stop-backfill",
        "`paused`, `changed`, `occurrence_id`, `fell_due`, `missed`, `left`, `dropped`",
    ),
    ("schedule show", "as a line of `schedule ls`"),
    ("serve … --dump-config", "`node`, `settings` (each with `name`, `value`, `origin`)"),
    (
        "simulate",
        "`ok`, `simulations` (each with `simulation`, `worlds`, `simulated_ms`, `requests`, `faults`, `gaps`, `failure`, `story`), `coverage`; for a comparison `ok`, `instances`, `incomplete`, `blocked`, `changed`; or `ok` and `faults`",
    ),
    ("store compact", "on each line `store`, `bytes_before`, `bytes`"),
    ("store downgrade", "on each line `store`"),
    ("stream ls", "on each line `stream`, `messages`, `bytes`, `max_bytes`, `compressed`, `days_until_full`"),
    ("stream mirror", "as `stream ls`"),
    ("stream promote", "as `stream ls`"),
    ("stream update", "as a line of `stream ls`"),
    (
        "tenant erase",
        "`tenant_id`, `erasure`, `reason`, `began_at`, `finished`, `nodes`, `purged`, `was_placed`, `still_holds`, `copies`, `tables`; with `--dry-run` `tenant_id`, `dry_run`, `nodes`, `streams`",
    ),
    ("tenant ls", "`tenants` (tenant → partition)"),
    (
        "tenant move",
        "`partition`, `journal`, `tenants`, `changed`; with `--views-to` `tenant_id`, `views`, `changed`",
    ),
    ("tenant place", "on each line `tenant_id`, `partition`, `changed`"),
    (
        "test",
        "`ok`, `tests` (each with `file`, `line`, `test`, `passed`, `ms`, `failure`), `coverage`; or `ok` and `faults`",
    ),
    (
        "validate",
        "`ok`, `faults`, `warnings`, `secrets`, `without_role`, `advice`; with `--broker` also `stream`, `unknown_events`, `unreadable_events`",
    ),
    (
        "plan",
        "`ok`, `version`, `from_version`, `rollback_to`, `changes`, `findings` (each with `id`, `section`, `severity`, `message`, `file`, `line`, `count`, `remedy`, `definition`), `unclaimed`, `absent`",
    ),
    (
        "versions",
        "on each line `version`, `active`, `author`, `at`, `changes`, `accepted`, `rollback_to`, `claims`, `open_instances`",
    ),
    (
        "view diff",
        "`from`, `to`, `same`, `changed`, `added`, `removed`, `skipped`, `complete`, `fields`, `examples`",
    ),
    ("view drop", "`version`"),
    (
        "view ls",
        "on each line `view`, `version`, `state`, `definition`, `consumer`, `bound`, `from_seq`, `checkpoint`, `lag_messages`, `lag_ms`, `percent`, `remaining_ms`, `blocked`, `indexes`, `note`",
    ),
    ("view promote", "`version`"),
    ("view rebuild", "`version`"),
    ("view rollback", "`version`"),
];

/// The command line, with the exit codes at the end of each help text.
pub(crate) fn command() -> Command {
    let codes = EXIT_CODES.map(|(code, meaning)| format!("  {code}  {meaning}"));
    with_exit_codes(Cli::command(), &format!("Exit codes:\n{}", codes.join("\n")))
}

/// Adds the text `codes` to the help of a command and of all its subcommands.
fn with_exit_codes(mut command: Command, codes: &str) -> Command {
    let names: Vec<String> = command.get_subcommands().map(|sub| sub.get_name().to_owned()).collect();
    for name in names {
        command = command.mut_subcommand(name, |sub| with_exit_codes(sub, codes));
    }
    command.after_help(codes.to_owned())
}

/// Reads the arguments of this process. Exits if they are invalid, or if the help was requested.
#[must_use]
pub fn parse() -> Cli {
    let read = |mut matches: ArgMatches| Cli::from_arg_matches_mut(&mut matches);
    read(command().get_matches()).unwrap_or_else(|error| error.exit())
}

/// Whether the verb of this process got an option as an argument, and not from the environment.
pub(crate) fn is_on_command_line(option: &str) -> bool {
    has_argument(&command().get_matches(), option)
}

fn has_argument(matches: &ArgMatches, option: &str) -> bool {
    match matches.subcommand() {
        Some((_, inner)) => has_argument(inner, option),
        None => matches.value_source(option) == Some(clap::parser::ValueSource::CommandLine),
    }
}

/// The page `docs/reference/cli.md`.
#[must_use]
pub fn markdown() -> String {
    let mut root = command();
    root.build();
    let mut out = String::from(
        "# Command line\n\nThis page is generated from the program. `cloudlysis COMMAND --help` shows the same, with more \
         detail.\n\n## Exit codes\n\n| code | meaning |\n|---|---|\n",
    );
    for (code, meaning) in EXIT_CODES {
        out.push_str(&format!("| {code} | {meaning} |\n"));
    }

    out.push_str(
        "\n`cloudlysis dev` and `cloudlysis serve` end with 0 after SIGTERM if no work was in flight, and with 1 otherwise.\n\n\
         ## Common options\n\nCommands that send requests to a running node have these options:\n\n| option | description |\n\
         |---|---|\n",
    );

    // `saga ls` serves as an example of a command with the common options.
    let common = root.find_subcommand("saga").and_then(|saga| saga.find_subcommand("ls"));
    if let Some(ls) = common {
        ls.get_arguments().filter(|arg| is_common(arg)).for_each(|arg| row(arg, &mut out));
    }

    for sub in root.get_subcommands().filter(|sub| sub.get_name() != "help") {
        describe(sub, sub.get_name(), &mut out);
    }

    out.push_str("\n## JSON output\n\nWith `--json`, commands print these fields:\n\n| command | fields |\n|---|---|\n");
    for (name, fields) in JSON {
        out.push_str(&format!("| `{name}` | {fields} |\n"));
    }
    out
}

fn is_common(arg: &Arg) -> bool {
    arg.get_help_heading() == Some(COMMON)
}

/// Appends the section of a command: those of its subcommands, or a table of its own arguments. `path` is its full name.
fn describe(command: &Command, path: &str, out: &mut String) {
    let level = if path.contains(' ') { "###" } else { "##" };
    let about = command.get_about().map(ToString::to_string).unwrap_or_default();
    out.push_str(&format!("\n{level} {path}\n\n{}\n", sentence(&about)));
    if command.has_subcommands() {
        for sub in command.get_subcommands().filter(|sub| sub.get_name() != "help") {
            describe(sub, &format!("{path} {}", sub.get_name()), out);
        }
        return;
    }

    let own =
        command.get_arguments().filter(|arg| !is_common(arg) && !arg.is_hide_set() && arg.get_id() != "help");
    let mut own = own.peekable();
    if own.peek().is_some() {
        out.push_str("\n| argument | description |\n|---|---|\n");
        own.for_each(|arg| row(arg, out));
    }
}

/// Clap removes the full stop at the end of a short description.
fn sentence(text: &str) -> String {
    if text.ends_with(['.', '?', '!']) || text.is_empty() { text.to_owned() } else { format!("{text}.") }
}

/// Appends an argument as a row of a Markdown table.
fn row(arg: &Arg, out: &mut String) {
    let values = arg.get_value_names().unwrap_or_default().join(" ");
    let takes_value = arg.get_action().takes_values();
    let name = match arg.get_long() {
        Some(long) if takes_value => format!("--{long} {values}"),
        Some(long) => format!("--{long}"),
        None => values,
    };

    let mut text = sentence(&arg.get_help().map(ToString::to_string).unwrap_or_default());
    let choices: Vec<String> =
        arg.get_possible_values().iter().map(|value| format!("`{}`", value.get_name())).collect();
    if takes_value && !choices.is_empty() {
        text.push_str(&format!(" One of {}.", choices.join(", ")));
    }
    let defaults: Vec<_> = arg.get_default_values().iter().map(|value| value.to_string_lossy()).collect();
    if takes_value && !defaults.is_empty() {
        text.push_str(&format!(" Default: `{}`.", defaults.join(" ")));
    }
    if arg.is_required_set() && arg.get_long().is_some() {
        text.push_str(" Required.");
    }
    if let Some(variable) = arg.get_env() {
        text.push_str(&format!(" Variable: `{}`.", variable.to_string_lossy()));
    }

    out.push_str(&format!("| `{name}` | {} |\n", text.replace('\n', " ").replace('|', "\\|")));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_that_looks_like_an_option_is_no_argument() {
        let has_tenant = |arguments: &[&str]| {
            let words = [&["cloudlysis", "view", "rebuild"], arguments].concat();
            has_argument(&command().get_matches_from(words), "tenant")
        };
        assert!(has_tenant(&["orders", "--tenant=acme"]));
        assert!(!has_tenant(&["--", "--tenant"]));
    }
    use std::fs;
    use std::path::Path;

    #[test]
    fn the_help_lists_the_commands_and_the_exit_codes() {
        // The values of environment variables would differ between machines.
        let mut command = command().mut_args(|argument| argument.hide_env_values(true));
        insta::assert_snapshot!("help", command.render_help());
    }

    #[test]
    fn the_reference_of_the_command_line_is_up_to_date() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/cli.md");
        let expected = markdown();
        if std::env::var_os("CLOUDLYSIS_WRITE_DOCS").is_some() {
            fs::write(&path, expected).expect("written");
        } else {
            let text = fs::read_to_string(&path).expect("the documentation");
            assert_eq!(
                text, expected,
                "docs/reference/cli.md is outdated; run this test with CLOUDLYSIS_WRITE_DOCS=1 to update it"
            );
        }
    }

    /// The pages of the documentation, with their names.
    fn pages(folder: &Path, out: &mut Vec<(String, String)>) {
        for entry in fs::read_dir(folder).expect("a folder") {
            let path = entry.expect("an entry").path();
            if path.is_dir() {
                pages(&path, out);
            } else if path.extension().is_some_and(|extension| extension == "md") {
                out.push((path.display().to_string(), fs::read_to_string(&path).expect("a page")));
            }
        }
    }

    /// Splits a line as a shell does, as far as the documentation needs it: quotes, comments and redirections.
    fn words(line: &str) -> Vec<String> {
        let (mut words, mut word, mut quote) = (Vec::new(), None::<String>, None);
        for c in line.trim_end_matches(" 2>&1").chars() {
            match quote {
                Some(open) if c == open => quote = None,
                Some(_) => word.get_or_insert_default().push(c),
                None if matches!(c, '"' | '\'') => {
                    word.get_or_insert_default();
                    quote = Some(c);
                }
                None if matches!(c, '#' | '|' | '>' | ';' | '&') && word.is_none() => break,
                None if c.is_whitespace() => words.extend(word.take()),
                None => word.get_or_insert_default().push(c),
            }
        }
        words.extend(word);
        words
    }

    #[test]
    fn all_commands_in_the_documentation_are_valid() {
        let mut all = Vec::new();
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        pages(&root.join("docs"), &mut all);
        all.push(("README.md".to_owned(), fs::read_to_string(root.join("README.md")).expect("a page")));
        let (mut checked, mut invalid) = (0, Vec::new());
        for (page, text) in &all {
            let blocks = text.split("```").skip(1).step_by(2).filter(|block| !block.starts_with("mermaid"));
            for block in blocks.map(|block| block.replace("\\\n", " ")) {
                for line in block.lines().map(|line| line.strip_prefix("$ ").unwrap_or(line).trim_start()) {
                    let line = line
                        .strip_prefix("cargo run -- ")
                        .map_or(line.to_owned(), |rest| format!("cloudlysis {rest}"));
                    // The first line of the output of a node is no command.
                    if !line.starts_with("cloudlysis ") || line.starts_with("cloudlysis 0.") {
                        continue;
                    }
                    // A variable or an ellipsis stands for options that the page has explained.
                    let words = words(&line).into_iter().filter(|word| word != "…" && !word.starts_with('$'));
                    checked += 1;
                    if let Err(error) = command().try_get_matches_from(words) {
                        invalid.push(format!("{page}: {line}\n{error}"));
                    }
                }
            }
        }
        assert_eq!(invalid.join("\n"), "");
        assert!(checked > 50, "{checked} commands were found");
    }

    #[test]
    fn the_json_of_every_command_is_described() {
        fn paths(command: &Command, path: &str, out: &mut Vec<String>) {
            if command.get_arguments().any(|arg| arg.get_long() == Some("json")) && !path.starts_with("serve")
            {
                out.push(path.to_owned());
            }
            for sub in command.get_subcommands() {
                paths(sub, format!("{path} {}", sub.get_name()).trim(), out);
            }
        }
        let mut missing = Vec::new();
        paths(&command(), "", &mut missing);
        let described: Vec<String> = JSON
            .iter()
            .flat_map(|(names, _)| {
                let (group, verbs) = names.split_once(' ').unwrap_or((names, ""));
                verbs.split(", ").map(|verb| format!("{group} {verb}").trim().to_owned()).collect::<Vec<_>>()
            })
            .collect();
        missing.retain(|path| !described.contains(path));
        assert_eq!(missing, [""; 0]);
    }
}
