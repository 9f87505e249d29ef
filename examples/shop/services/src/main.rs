//! Serves the external services of the example shop: payments, shipping and mail.

use clap::Parser;
use shop_services::Services;
use std::error::Error;
use std::path::PathBuf;

/// Payments, shipping and mail for the example shop. `GET /ledger` lists what they have done.
#[derive(Parser)]
struct Arguments {
    /// The address to listen on. With port 0, the system chooses a free port. The address is printed on standard output.
    #[arg(long, default_value = "127.0.0.1:7070")]
    listen: String,
    /// The file in which the operations are stored. Without it, they are lost at exit.
    #[arg(long)]
    data: Option<PathBuf>,
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments = Arguments::parse();
    let services = match &arguments.data {
        Some(path) => Services::with_file(path)?,
        None => Services::default(),
    };
    let listener = tokio::net::TcpListener::bind(&arguments.listen).await?;
    say(&format!("shop-services   http://{}", listener.local_addr()?));
    axum::serve(listener, services.router()).await?;
    Ok(())
}

#[expect(clippy::print_stdout, reason = "this is output of the command, not a log")]
fn say(line: &str) {
    println!("{line}");
}
