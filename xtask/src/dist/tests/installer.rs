//! `install.sh` with the tarball, which needs no root. `lifecycle` has it install the package.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};

use super::*;

/// Serve the files of `dir` on loopback while `client` runs with the URL.
pub(super) fn serve(dir: &Path, client: impl FnOnce(&str) + Send) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for mut stream in listener.incoming().map(Result::unwrap) {
                let lines = BufReader::new(&stream).lines().map(Result::unwrap);
                let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
                // A connection without a request ends the server.
                let Some(path) = head.first().and_then(|line| line.split(' ').nth(1)) else { return };
                let (status, body) = fs::read(dir.join(&path[1..])).map_or((404, Vec::new()), |body| (200, body));
                write!(stream, "HTTP/1.0 {status} -\r\nContent-Length: {}\r\n\r\n", body.len()).unwrap();
                stream.write_all(&body).unwrap();
            }
        });
        let outcome = scope.spawn(|| client(&format!("http://{address}"))).join();
        drop(TcpStream::connect(address));
        outcome.unwrap();
    });
}

/// Pipe `script` into a shell, to install below `dir/prefix`. Returns success and the messages.
pub(super) fn pipe(dir: &Path, script: &str, args: &[&str]) -> (bool, String) {
    let mut shell = Command::new("sh");
    shell.args(["-s", "--", "--prefix", "prefix"]).args(args).current_dir(dir).env("no_proxy", "*").env("TMPDIR", dir);
    let mut child = shell.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(script.as_bytes()).unwrap();
    let done = child.wait_with_output().unwrap();
    (done.status.success(), String::from_utf8_lossy(&done.stderr).into_owned())
}

#[test]
fn installs_only_what_matches_its_checksum() {
    let temp = TempDir::new("installer");
    let dir = temp.path();
    let release = stand_in_release(dir, 1);
    let script = fs::read_to_string(&release.installer).unwrap();
    let tarball = release.tarball.to_str().unwrap();
    let name = release.tarball.file_name().unwrap().to_str().unwrap();
    let digest = output(Command::new("sha256sum").arg(tarball)).unwrap()[..64].to_uppercase();
    let refused = |args: &[&str], cause: &str| {
        let (success, log) = pipe(dir, &script, args);
        assert!(!success && log.contains(cause), "{args:?}: {log}");
        assert!(!dir.join("prefix").exists(), "{args:?}");
    };
    serve(&dir.join("release"), |url| {
        let file_url = format!("{url}/{name}");
        let allow = "--allow-unsigned";
        for args in [&[allow, url][..], &[allow, &file_url], &["release/"], &[tarball], &["--sha256", &digest, tarball]]
        {
            let (success, log) = pipe(dir, &script, args);
            assert!(success && log.contains("installed slipway 1.2.3"), "{args:?}: {log}");
            assert!(dir.join("prefix/bin/slipway").exists() && dir.join("prefix/share/man/man1/slipway.1").exists());
            fs::remove_dir_all(dir.join("prefix")).unwrap();
        }
        refused(&[], "Usage:");
        refused(&["--fast", url], "unknown option --fast");
        refused(&["ftp://localhost/x"], "not supported");
        refused(&[&format!("{url}/absent")], "cannot download");
        refused(&["absent.tar.gz"], "does not exist");
        refused(&[release.deb.to_str().unwrap()], "need a tarball");
        refused(&["--sha256", &"0".repeat(64), tarball], "checksum mismatch");
        fs::File::options().append(true).open(tarball).unwrap().write_all(b"\0").unwrap();
        refused(&[allow, url], "checksum mismatch");
        refused(&[tarball], "checksum mismatch");
        fs::write(&release.checksums, "<html>").unwrap();
        refused(&[url], "lists no tarball");
        refused(&[tarball], "does not list");
        fs::remove_file(&release.checksums).unwrap();
        refused(&[tarball], "or pass --sha256");
    });
    assert_eq!(fs::read_dir(dir).unwrap().count(), 2, "only the stand-in and the release: no work directory stays");
}

#[test]
fn truncated_script_does_nothing() {
    let dir = TempDir::new("installer");
    let script = source("packaging/install.sh").unwrap();
    let end = script.trim_end().len();
    let started = |cut: usize| pipe(dir.path(), &script[..cut], &["absent"]).1.contains("install.sh: ");
    assert!(started(end));
    let line_ends = script[..end].match_indices('\n').map(|(at, _)| at);
    for cut in line_ends.chain(end - 20..end) {
        assert!(!started(cut), "cut at byte {cut}");
    }
}
