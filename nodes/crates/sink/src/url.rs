//! Reads the URL of a database as `psql` does. The client knows only some parameters of libpq, so the others are applied or
//! translated here. One that is not supported is named.

use crate::error::AccessError;
use crate::tls::Certificates;
use percent_encoding::percent_decode_str;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio_postgres::Config;
use tokio_postgres::config::{Host, SslMode};

/// For one of the hosts in the URL.
const CONNECT_WITHIN: Duration = Duration::from_secs(5);

const KEEPALIVE: Duration = Duration::from_secs(10);

/// Errors quote only these names, because any other word can be a part of the password.
const LIBPQ_PARAMETERS: &str = "channel_binding connect_timeout gssdelegation gssencmode gsslib hostaddr keepalives \
    keepalives_idle keepalives_interval krbsrvname load_balance_hosts max_protocol_version min_protocol_version \
    oauth_client_id oauth_client_secret oauth_issuer oauth_scope passfile port replication require_auth requirepeer \
    requiressl service ssl_max_protocol_version ssl_min_protocol_version sslcertmode sslcompression sslcrl sslcrldir \
    sslkeylogfile sslmode sslnegotiation sslpassword sslsni target_session_attrs tcp_user_timeout";

/// `setting` is the name of the URL in errors. The error of the parser is dropped, because it can quote a part of the password.
pub(crate) fn parse(
    url: &str,
    ca_file: Option<&Path>,
    setting: &'static str,
) -> Result<(Config, Certificates), AccessError> {
    let mut certificates =
        Certificates { authorities: ca_file.map(Path::to_owned), checks_name: true, chain: None, key: None };
    let parameters = match url.strip_prefix("postgres://").or_else(|| url.strip_prefix("postgresql://")) {
        Some(rest) => of_url(rest),
        None => of_keywords(url),
    };

    let mut kept = BTreeMap::new();
    for (name, value) in parameters.ok_or(AccessError::Url(setting))? {
        let Some((name, value)) = translate(&name, &value, &mut certificates) else { continue };
        let parameter = format!("{name}='{}'", value.replace('\\', r"\\").replace('\'', r"\'"));

        if parameter.parse::<Config>().is_err()
            || !name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_')
        {
            let is_known = LIBPQ_PARAMETERS.split_whitespace().any(|known| known == name);
            return Err(if is_known {
                AccessError::Parameter(name.to_owned())
            } else {
                AccessError::Url(setting)
            });
        }
        kept.insert(name.to_owned(), parameter);
    }

    let config = Vec::from_iter(kept.into_values()).join(" ").parse::<Config>().ok();
    let config = config.filter(|config| !config.get_hosts().is_empty() || !config.get_hostaddrs().is_empty());
    let config = with_defaults(config.ok_or(AccessError::Url(setting))?, &certificates);
    Ok((config, certificates))
}

/// Names and values. A later one replaces an earlier one.
type Parameters = Vec<(String, String)>;

/// Reads `user:password@host:port,host:port/dbname?name=value&…`. Each part is optional.
fn of_url(url: &str) -> Option<Parameters> {
    let (credentials, rest) =
        url.split_once('@').filter(|(before, _)| !ends_in_parameter(before)).unwrap_or(("", url));
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (servers, dbname) = rest.split_once('/').unwrap_or((rest, ""));
    let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));

    let (hosts, ports): (Vec<_>, Vec<_>) = servers.split(',').map(host_and_port).unzip();
    let [hosts, ports] = [hosts, ports].map(|list| list.join(","));
    let parts =
        [("user", user), ("password", password), ("host", &hosts), ("port", &ports), ("dbname", dbname)];

    let named = query.split('&').filter(|pair| !pair.is_empty()).map(|pair| pair.split_once('='));
    let all = parts.into_iter().filter(|(_, value)| !value.is_empty()).map(Some).chain(named);
    let decode = |text| percent_decode_str(text).decode_utf8().ok().map(String::from);
    all.map(|pair| Some((decode(pair?.0)?, decode(pair?.1)?))).collect()
}

/// Whether the text before an `@` has the form `host:port/dbname?name=`. Otherwise it has a password, which can contain `/` and `?`.
fn ends_in_parameter(text: &str) -> bool {
    let Some((servers, rest)) = text.split_once('/') else { return false };
    let is_server = |server| host_and_port(server).1.bytes().all(|digit| digit.is_ascii_digit());
    servers.split(',').all(is_server) && rest.split_once('?').is_some_and(|(_, query)| query.contains('='))
}

fn host_and_port(server: &str) -> (&str, &str) {
    match server.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((address, rest)) => (address, rest.trim_start_matches(':')),
        None => server.split_once(':').unwrap_or((server, "")),
    }
}

/// Reads `name=value name = 'a value'`. A backslash escapes the next character.
fn of_keywords(text: &str) -> Option<Parameters> {
    let mut parameters = Vec::new();
    let mut rest = text.trim_start();

    while !rest.is_empty() {
        let (name, after) = rest.split_once('=')?;
        let after = after.trim_start();
        let is_quoted = after.starts_with('\'');
        let mut characters = after[usize::from(is_quoted)..].chars();

        let mut value = String::new();
        loop {
            match characters.next() {
                Some('\\') => value.extend(characters.next()),
                Some('\'') if is_quoted => break,
                Some(character) if is_quoted || !character.is_whitespace() => value.push(character),
                None if is_quoted => return None,
                Some(_) | None => break,
            }
        }

        parameters.push((name.trim_end().to_owned(), value));
        rest = characters.as_str().trim_start();
    }
    Some(parameters)
}

/// The parameter as the client needs it; `None` if the client does not need it.
fn translate<'p>(
    name: &'p str,
    value: &'p str,
    certificates: &mut Certificates,
) -> Option<(&'p str, &'p str)> {
    let path = || Some(PathBuf::from(value));
    match (name, value) {
        // Certificates are always verified, so `require` does the same.
        ("sslmode", "verify-ca" | "verify-full") | ("ssl", "true") => {
            certificates.checks_name = value != "verify-ca";
            return Some(("sslmode", "require"));
        }
        ("target_session_attrs", "primary") => return Some((name, "read-write")),
        ("sslrootcert", "system") => certificates.authorities = None,
        ("sslrootcert", _) => certificates.authorities = path(),
        ("sslcert", _) => certificates.chain = path(),
        ("sslkey", _) => certificates.key = path(),
        // The sink does this anyway, or decides it itself.
        ("sslmode", "allow")
        | ("gssencmode", "disable" | "prefer")
        | ("sslsni", "1")
        | ("sslcompression", "0")
        | ("ssl_min_protocol_version", "TLSv1" | "TLSv1.1" | "TLSv1.2")
        | ("client_encoding" | "fallback_application_name" | "keepalives_count", _) => {}
        _ => return Some((name, value)),
    }
    None
}

fn with_defaults(mut config: Config, certificates: &Certificates) -> Config {
    if config.get_ssl_mode() == SslMode::Prefer {
        let is_local =
            config.get_hosts().iter().all(is_local) && config.get_hostaddrs().iter().all(IpAddr::is_loopback);
        let asks_for_tls = certificates.authorities.is_some() || certificates.chain.is_some();
        config.ssl_mode(if is_local && !asks_for_tls { SslMode::Disable } else { SslMode::Require });
    }

    if config.get_application_name().is_none() {
        config.application_name("cloudlysis-sink");
    }
    if config.get_connect_timeout().is_none() {
        config.connect_timeout(CONNECT_WITHIN);
    }
    config.keepalives_idle(KEEPALIVE).keepalives_interval(KEEPALIVE).keepalives_retries(3);
    config
}

fn is_local(host: &Host) -> bool {
    match host {
        Host::Tcp(name) => {
            name == "localhost" || name.parse().is_ok_and(|address: IpAddr| address.is_loopback())
        }
        Host::Unix(_) => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error_of(url: &str) -> String {
        parse(url, None, "postgres.url").map(drop).expect_err("an error").to_string()
    }

    #[test]
    fn another_machine_needs_tls_unless_it_is_turned_off() {
        for (url, has_ca_file, expected) in [
            ("postgres://u@db.example/d", false, SslMode::Require),
            ("postgres://u@db.example/d?sslmode=prefer", false, SslMode::Require),
            ("postgres://u@localhost,db.example/d", false, SslMode::Require),
            ("postgres://u@db.example/d?sslmode=disable", false, SslMode::Disable),
            ("postgres://u@127.0.0.1/d", false, SslMode::Disable),
            ("postgres://u@127.0.0.1/d", true, SslMode::Require),
            ("postgres://u@localhost/d?sslmode=verify-full", false, SslMode::Require),
            ("postgres://u@%2Frun%2Fpostgresql/d", false, SslMode::Disable),
        ] {
            let (config, _) =
                parse(url, has_ca_file.then_some(Path::new("ca.pem")), "postgres.url").expect("a URL");
            assert_eq!(config.get_ssl_mode(), expected, "{url}");
        }
    }

    #[test]
    fn an_invalid_url_is_not_quoted() {
        for url in ["postgres://u:p@h/d?secret=1", "secret", "mysql://u:secret@h/d"] {
            let error = error_of(url);
            assert!(error.contains("`postgres.url`") && !error.contains("secret"), "{error}");
        }
        assert!(!error_of("postgres://u:secret").contains("secret"));
    }

    #[test]
    fn the_forms_of_one_url_give_the_same_settings() {
        let config = |url| parse(url, None, "postgres.url").expect(url).0;
        let expected = config(r"host=::1,db port=5,6 user=me@corp password='a \'b' dbname=d");

        for url in [
            "postgres://me%40corp:a%20'b@[::1]:5,db:6/d",
            "postgres://other:a%20'b@[::1],db/d?port=5,6&user=me@corp",
            "postgresql:///d?user=me@corp&password=a%20'b&host=::1,db&port=5,6",
            r"dbname = d host = '::1,db' port=5,6 gssencmode='disable' user=me@corp password=a\ 'b",
        ] {
            assert_eq!(config(url), expected, "{url}");
        }
        assert_eq!(config("postgres://u:a/b?c=d@h/d"), config("host=h user=u password=a/b?c=d dbname=d"));
        assert_eq!(config("hostaddr=127.0.0.1").get_ssl_mode(), SslMode::Disable);
    }

    #[test]
    fn no_text_causes_a_panic() {
        let parts = ["postgres://", "@", "/", "?", ":", ",", "[", "]", "=", "'", "\\", " ", "%", "ä", "host"];
        for number in 0..parts.len().pow(4) {
            let text: String =
                (0..4).map(|place| parts[number / parts.len().pow(place) % parts.len()]).collect();
            drop(parse(&text, None, "postgres.url"));
        }
    }

    #[test]
    fn a_parameter_of_libpq_is_applied_or_named() {
        let url = "postgresql://u:p?q@db.example/d?sslmode=verify-ca&sslrootcert=%2Fca.pem&sslcert=c.pem&gssencmode=disable";
        let (config, certificates) = parse(url, None, "postgres.url").expect("a URL");
        assert_eq!((config.get_ssl_mode(), config.get_password()), (SslMode::Require, Some(&b"p?q"[..])));
        assert_eq!(
            (certificates.authorities, certificates.chain),
            (Some("/ca.pem".into()), Some("c.pem".into()))
        );
        assert!(!certificates.checks_name);

        for (parameter, value) in [("sslcrl", "a.crl"), ("gssencmode", "require"), ("sslmode", "never")] {
            let error = error_of(&format!("postgres://u@h/d?{parameter}={value}"));
            assert!(error.contains(&format!("`{parameter}`")), "{error}");
        }
    }
}
