//! Our NATS server as a program, so that the conformance tests need not build the nodes.

fn main() -> std::process::ExitCode {
    cloudlysis_nats_server::command::main()
}
