//! The OpenSSH server: its host key, its configuration, and one process for each connection.

use std::fs;
use std::io::{self, Write};
use std::net::TcpStream;
use std::os::fd::OwnedFd;
use std::os::unix::fs::OpenOptionsExt;
use std::process::{Command, Stdio};

use api::controller::RECEIVER_START;
use api::keyring::Confidential;
use builder::BINARY;
use builder::error::failed;
use types::ApiError;

use crate::gate::lock;
use crate::options::SHELL_UID;
use crate::receiver::Receiver;

/// The environment variable that passes the connection's ID to the shell.
pub(crate) const CONNECTION: &str = "SLIPWAY_CONNECTION";

const CONFIG: &str = "/run/gitd/sshd_config";

/// The host key is in memory only. On disk it is always encrypted.
const HOST_KEY: &str = "/dev/shm/host_key";

/// Creates sshd's files in the job's root. Returns the cluster's host key, and its public half.
pub(crate) fn prepare(receiver: &Receiver) -> Result<(Confidential, String), ApiError> {
    configure().map_err(failed("configure sshd"))?;
    // Earlier versions kept the key in the volume, and clients already trust it.
    let earlier = receiver.options.data_dir.join("ssh_host_ed25519_key");
    let new = || keygen(&["-q", "-t", "ed25519", "-N", "", "-C", "slipway"]).and_then(|_| fs::read_to_string(HOST_KEY));
    let offered = fs::read_to_string(&earlier).or_else(|_| new()).map_err(failed("create a host key"))?;
    let controller = &receiver.builder.controller;
    let key = controller.call_query(&RECEIVER_START, &[], &[("key_only", "1")], &Confidential(offered))?;
    let _ = (fs::remove_file(earlier), fs::remove_file(format!("{HOST_KEY}.pub")));
    let file = fs::File::options().write(true).create(true).truncate(true).mode(0o600).open(HOST_KEY);
    file.and_then(|mut file| file.write_all(key.0.as_bytes()))
        .and_then(|()| keygen(&["-y"]))
        .map(|public| (key, public))
        .map_err(failed("use the host key"))
}

fn keygen(args: &[&str]) -> io::Result<String> {
    let output = Command::new("/usr/bin/ssh-keygen").args(args).args(["-f", HOST_KEY]).output()?;
    match output.status.success() {
        true => String::from_utf8(output.stdout).map_err(io::Error::other),
        false => Err(io::Error::other(String::from_utf8_lossy(&output.stderr).into_owned())),
    }
}

fn configure() -> io::Result<()> {
    // `*` disables the password without locking the account.
    for (file, line) in [
        ("/etc/passwd", format!("git:*:{SHELL_UID}:{SHELL_UID}::/run/gitd:/bin/sh\n")),
        ("/etc/group", format!("git:*:{SHELL_UID}:\n")),
    ] {
        fs::write(file, fs::read_to_string(file)?.replace(&line, "") + &line)?;
    }
    // sshd handles a new connection as this user. Only a layer whose packages ran their scripts has it.
    let users = fs::read_to_string("/etc/passwd")?;
    if !users.lines().any(|line| line.starts_with("sshd:")) {
        fs::write("/etc/passwd", users + "sshd:*:100:65534::/run/sshd:/usr/sbin/nologin\n")?;
    }
    ["/run/sshd", "/run/gitd"].iter().try_for_each(fs::create_dir_all)?;
    fs::write("/etc/pam.d/sshd", pam())?;
    fs::write(CONFIG, config())
}

/// The PAM configuration: keyboard-interactive authentication always fails, with an explanation. A registered key suffices.
fn pam() -> String {
    format!(
        "\
auth requisite pam_exec.so quiet stdout {BINARY} gitd stranger
auth requisite pam_deny.so
account required pam_permit.so
session required pam_permit.so
"
    )
}

/// Removes algorithms from OpenSSH's defaults, so that a newer version adds its better ones. Strict key exchange is always on.
fn config() -> String {
    format!(
        "\
HostKey {HOST_KEY}
KexAlgorithms -diffie-hellman-*
MACs -*sha1*,umac-64*
Compression no
AllowUsers git
AuthenticationMethods publickey keyboard-interactive
PubkeyAuthentication yes
PasswordAuthentication no
KbdInteractiveAuthentication yes
AuthorizedKeysFile none
AuthorizedKeysCommand {BINARY} gitd authorized-keys %f
AuthorizedKeysCommandUser git
DisableForwarding yes
PermitTTY no
PermitTunnel no
PermitUserRC no
PermitUserEnvironment no
PrintMotd no
PrintLastLog no
UsePAM yes
UseDNS no
AcceptEnv GIT_PROTOCOL
MaxAuthTries 10
LoginGraceTime 20
MaxSessions 4
ClientAliveInterval 15
ClientAliveCountMax 4
LogLevel INFO
"
    )
}

/// Runs sshd until the connection ends.
pub(crate) fn serve(receiver: &Receiver, stream: TcpStream) {
    let (id, stream) = (os::entropy::uuid(), OwnedFd::from(stream));
    lock(&receiver.connections).insert(id.clone(), os::clock::now());
    let mut sshd = Command::new("/usr/sbin/sshd");
    sshd.args(["-i", "-e", "-f", CONFIG, "-o", &format!("SetEnv={CONNECTION}={id}")]).stderr(Stdio::inherit());
    if let Err(error) = stream.try_clone().and_then(|input| sshd.stdin(input).stdout(stream).status()) {
        log::error!(error:% = error; "sshd not started");
    }
    lock(&receiver.connections).remove(&id);
}
