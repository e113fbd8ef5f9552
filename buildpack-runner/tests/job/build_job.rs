//! `build` and `start` as the platform's binary has them, small enough to be built with the tests of this crate.

use std::io::{self, Write};
use std::process::ExitCode;

use buildpack_runner::{Target, launch, run};

fn main() -> ExitCode {
    let mut args = std::env::args().skip(1);
    let role = args.next().unwrap_or_default();
    match role.as_str() {
        "build" => match run(&mut io::stdin().lock(), &mut io::stdout().lock(), &mut io::stderr().lock()) {
            Ok(()) => ExitCode::SUCCESS,
            Err(code) => ExitCode::from(code.exit_code()),
        },
        "start" => {
            let mut words: Vec<String> = args.collect();
            let target = if words.first().is_some_and(|word| word == "--") {
                Target::Command(words.split_off(1))
            } else {
                Target::Type(words.join(" "))
            };
            launch(&target).inspect_err(|error| drop(writeln!(io::stderr(), "{error}"))).unwrap_or(127).into()
        }
        _ => ExitCode::from(2),
    }
}
