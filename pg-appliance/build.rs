//! Compiles `gate/` as the shared object that a replicated Redis loads. Cargo cannot, because the workspace links everything statically.

use std::env;
use std::error::Error;
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Command;

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=gate/src");
    let library = PathBuf::from(env::var_os("OUT_DIR").ok_or("cargo sets OUT_DIR")?).join("gate.so");
    let mut rustc = Command::new(env::var_os("RUSTC").unwrap_or_else(|| "rustc".into()));
    rustc.args([
        "gate/src/lib.rs",
        "--crate-name=redis_gate",
        "--crate-type=cdylib",
        "--edition=2024",
        "--cfg=preload",
    ]);
    rustc.args(["-Copt-level=2", "-Cpanic=abort", "-Clto", "-Cstrip=symbols", "-Ctarget-feature=-crt-static"]);
    rustc.arg("--target").arg(env::var("TARGET")?).arg("-o").arg(&library);
    if let Some(linker) = env::var_os("RUSTC_LINKER") {
        let mut option = OsString::from("-Clinker=");
        option.push(linker);
        rustc.arg(option);
    }
    if !rustc.status()?.success() {
        return Err("the gate's library did not compile".into());
    }
    Ok(())
}
