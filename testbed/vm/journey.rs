//! `cargo xtask vm journey [debian|ubuntu|bare|arm64] [--app DIR] [--skip WORD,..]`: the journey of [`testbed::server::journey`] in QEMU.
//! `cargo xtask vm journey vagrant` runs [`testbed::server::vagrant`] instead.
#![forbid(unsafe_code)]

use std::path::PathBuf;

use anyhow::{Result, bail};
use testbed::server::journey::{self, Options};
use testbed::server::{Laptop, System, Vm, vagrant};
use testbed::shell;

fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let binary = std::env::var_os("SERVER_BIN").map_or_else(shell::binary, PathBuf::from);
    let place = shell::root().join("target/vm/journey");
    if args == ["vagrant"] {
        require(&[&System::Debian.programs()[..], &vagrant::PROGRAMS].concat())?;
        vagrant::run(&place.join("vagrant"), &place.join("debian"), &binary);
        return Ok(());
    }
    let named = System::ALL.into_iter().find(|(name, _)| args.first().is_some_and(|first| first == name));
    let (name, system) = named.unwrap_or(System::ALL[0]);
    let (mut app, mut skipped) = (None, Vec::new());
    for option in args[usize::from(named.is_some())..].chunks(2) {
        match option {
            [flag, dir] if flag == "--app" => app = Some(PathBuf::from(dir).canonicalize()?),
            [flag, words] if flag == "--skip" => skipped.extend(words.split(',')),
            _ => {
                bail!("the journey takes debian, ubuntu, bare or arm64, --app DIR and --skip WORD,..; or only vagrant")
            }
        }
    }
    require(&system.programs())?;
    let began = os::clock::now();
    let laptop = Laptop::default();
    let mut vm = Vm::boot(&place.join(name), system, &binary, &laptop);
    testbed::say(&format!("{:>4} s  image and boot", os::clock::now().since(began).as_secs()));
    journey::run(
        &mut vm,
        &laptop,
        Options { system, data_dir: "/var/lib/slipway", app: app.as_deref(), skipped: &skipped },
    );
    testbed::say(&format!("the journey passed in {} s", os::clock::now().since(began).as_secs()));
    Ok(())
}

fn require(programs: &[(&str, &str)]) -> Result<()> {
    for (program, package) in programs {
        if testkit::program(program).is_none() {
            bail!("{program} is missing: apt-get install --no-install-recommends {package}");
        }
    }
    Ok(())
}
