//! The usage and version texts of the command.

use crate::server::PROTOCOL_VERSION;

const USAGE: &str = "
Usage: nats-server [options]

Server Options:
    -a, --addr, --net <host>         Bind to host address (default: 0.0.0.0)
    -p, --port <port>                Use port for clients (default: 4222; -1: any free port)
    -n, --name
        --server_name <server_name>  Server name (default: auto)
    -P, --pid <file>                 File to store PID
    -m, --http_port <port>           Use port for http monitoring
    -c, --config <file>              Configuration file
    -t                               Test configuration and exit
    -sl,--signal <signal>[=<pid>]    Send signal to nats-server process (ldm, stop, quit, term, reopen, reload)
                                     <pid> can be either a PID (e.g. 1) or the path to a PID file
        --ports_file_dir <dir>       Creates a ports file in the specified directory (<executable_name>_<pid>.ports).

Logging Options:
    -l, --log <file>                 File to redirect log output
    -T, --logtime                    Timestamp log entries, in UTC (default: true)
    -D, --debug                      Enable debugging output
    -V, --trace                      Enable more detailed debugging output
    -DV                              Debug and trace

JetStream Options:
    -js, --jetstream                 Enable JetStream functionality
    -sd, --store_dir <dir>           Set the storage directory

Authorization Options:
        --user <user>                User required for connections
        --pass <password>            Password required for connections
        --auth <token>               Authorization token required for connections

TLS Options:
        --tls                        Enable TLS, do not verify clients (default: false)
        --tlscert <file>             Server certificate file
        --tlskey <file>              Private key for server certificate
        --tlsverify                  Enable TLS, verify client certificates
        --tlscacert <file>           Client certificate CA for verification

Common Options:
    -h, --help                       Show this message
    -v, --version                    Show version

This is not the original NATS server, but the broker of Cloudlysis: the same protocol, on a single machine.
";

#[expect(clippy::print_stdout, reason = "output of the command line, not a log")]
pub(super) fn show() {
    println!("{USAGE}");
}

/// In the format of the original server, so that scripts can compare versions.
#[expect(clippy::print_stdout, reason = "output of the command line, not a log")]
pub(super) fn show_version() {
    println!("nats-server: v{PROTOCOL_VERSION}");
}
