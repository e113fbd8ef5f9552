//! The archive of the client-only binary. It needs only `cargo`, so that it can be built on macOS and Windows.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};

use super::{Stage, archive, last_commit, neutral_paths, notices, output, source, write};

/// The target whose client `script/test --all` measures. A limit on the others would first fail in the middle of a release.
const MEASURED_TARGET: &str = "x86_64-unknown-linux-gnu";

/// The largest client that is released for it.
const BYTES_MAX: u64 = 12_000_000;

/// The linker for that target, which leaves out unwind tables.
const LINKER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/dist/link-client.sh");

/// Each Rust target with its name in an archive's.
const TARGETS: [(&str, &str); 6] = [
    ("x86_64-unknown-linux-gnu", "linux-amd64"),
    ("aarch64-unknown-linux-gnu", "linux-arm64"),
    ("x86_64-apple-darwin", "macos-amd64"),
    ("aarch64-apple-darwin", "macos-arm64"),
    ("x86_64-pc-windows-msvc", "windows-amd64"),
    ("x86_64-pc-windows-gnu", "windows-amd64"),
];

pub(super) fn platform(target: &str) -> Result<&'static str> {
    let found = TARGETS.iter().find(|(known, _)| *known == target).map(|(_, name)| *name);
    found.with_context(|| {
        format!("clients are built for {}, not for {target}", TARGETS.map(|(known, _)| known).join(", "))
    })
}

/// Build the client for a target, and write its archive into `out`.
pub(super) fn build(target: &str, out: &Path) -> Result<PathBuf> {
    let name = format!("slipway-client-{}-{}", env!("CARGO_PKG_VERSION"), platform(target)?);
    let binary = compile(target)?;
    eprintln!("The client for {target} has {} bytes", binary.len());
    if target == MEASURED_TARGET && binary.len() as u64 > BYTES_MAX {
        bail!("the client has {} bytes; it may have {BYTES_MAX}", binary.len());
    }
    std::fs::create_dir_all(out).with_context(|| format!("create {}", out.display()))?;
    let stage = Stage::new(out)?;
    let tree = stage.0.join(&name);
    write(&tree.join(if target.contains("windows") { "slipway.exe" } else { "slipway" }), binary, 0o755)?;
    write(&tree.join("LICENSE"), source("LICENSE")?, 0o644)?;
    write(&tree.join("third-party-notices"), notices::text(&notices::linked_crates("cli", target)?)?, 0o644)?;
    let file = archive::pack(&stage.0, &name, flate2::Compression::best())?;
    std::fs::rename(stage.0.join(&file), out.join(&file)).with_context(|| format!("write {file}"))?;
    Ok(out.join(file))
}

fn compile(target: &str) -> Result<Vec<u8>> {
    let mut cargo = crate::plain_cargo();
    cargo.args([
        "rustc",
        "--profile=client",
        "--locked",
        "--package=cli",
        "--bin=slipway-client",
        "--message-format=json-render-diagnostics",
        "--target",
        target,
    ]);
    cargo.args(["--config", &neutral_paths()]);
    if target == "x86_64-unknown-linux-gnu" {
        // Folds identical code. The official toolchain links this target with LLD.
        cargo.args(["--", "-Clink-arg=-Wl,--icf=all", &format!("-Clinker={LINKER}")]);
    }
    cargo.envs(last_commit("%H").map(|commit| ("SLIPWAY_CLIENT_COMMIT", commit)));
    let messages = output(cargo.stderr(std::process::Stdio::inherit()))?;
    let executable =
        |line| Some(serde_json::from_str::<serde_json::Value>(line).ok()?["executable"].as_str()?.to_owned());
    let path = messages.lines().rev().find_map(executable).context("cargo names the binary that it built")?;
    std::fs::read(&path).with_context(|| format!("read {path}"))
}
