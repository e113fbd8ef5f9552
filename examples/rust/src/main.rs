//! Greets, and names its job.

use std::env::var;

use tiny_http::{Response, Server};

fn main() -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let greeting = format!("Hello from Rust, job {}\n", var("SLIPWAY_JOB").unwrap_or_default());
    for request in Server::http(format!("0.0.0.0:{}", var("PORT")?))?.incoming_requests() {
        // A client that has left needs no answer.
        let _ = request.respond(Response::from_string(&greeting));
    }
    Ok(())
}
