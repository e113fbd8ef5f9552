//! The destination, the key and the choice of a backup, from flags and the environment.

use std::path::{Path, PathBuf};

use anyhow::{Result, bail};
use api::controller::{BackupDestination, RestoreChoice};
use api::keyring::Confidential;
use clap::Args;
use rpc::endpoint::percent_encode;
use types::{ApiError, Fault};

use crate::support::{input, term};

/// The variable that holds the recovery key.
const KEY_VARIABLE: &str = "SLIPWAY_RECOVERY_KEY";

/// The flags of a restore from scheduled backups. The command has the URL, under the id `from`.
#[derive(Debug, Args)]
pub struct RestoreOptions {
    /// File with the recovery key; default: `SLIPWAY_RECOVERY_KEY`, or else standard input or a prompt
    #[arg(long, value_name = "FILE", requires = "from")]
    key_file: Option<PathBuf>,
    /// Extra CA certificate of the bucket to trust (PEM)
    #[arg(long, value_name = "FILE", requires = "from")]
    ca: Option<PathBuf>,
    /// The time to restore, with an offset or a time zone; default: the latest state
    #[arg(long, value_name = "TIME", requires = "from")]
    at: Option<String>,
    /// The history to restore, if the backups were restored before
    #[arg(long, value_name = "ID", requires = "from")]
    history: Option<String>,
    /// Wait until the cluster has this many hosts before restoring
    #[arg(long, value_name = "N", requires = "from", value_parser = clap::value_parser!(u32).range(1..=1_000))]
    hosts: Option<u32>,
    /// Never write to the destination, as for a rehearsal
    #[arg(long, requires = "from")]
    read_only: bool,
    /// Start apps even if a volume or a database of theirs has no backup
    #[arg(long, requires = "from")]
    start_empty: bool,
}

impl RestoreOptions {
    /// The destination at `url` with its key, and the backup to restore.
    pub fn read(&self, url: &str) -> Result<(BackupDestination, RestoreChoice)> {
        let choice = RestoreChoice {
            at_ms: self.at.as_deref().map(moment_ms).transpose()?,
            history: self.history.clone(),
            hosts: self.hosts.unwrap_or(1),
            read_only: self.read_only,
            start_empty: self.start_empty,
        };
        let key = match (&self.key_file, std::env::var(KEY_VARIABLE)) {
            (Some(file), _) => input::text(file)?,
            (None, Ok(key)) => key,
            (None, Err(_)) => input::asked("the recovery key")?,
        };
        if key.trim().is_empty() {
            bail!(
                Fault::Validation
                    .error("the recovery key is missing")
                    .hint(format!("pass --key-file FILE, or set {KEY_VARIABLE}"))
            );
        }
        Ok((of(url, &key, self.ca.as_deref())?, choice))
    }
}

/// Parse a typed time, and say so if it is taken as UTC.
pub(super) fn moment_ms(text: &str) -> Result<u64, ApiError> {
    let moment = calendar::moment::parse(text).map_err(|error| ApiError::invalid("the time", &error.to_string()))?;
    if !moment.has_zone {
        term::note(&format!("the time has no offset or time zone, so it is read as UTC: {}", moment.time));
    }
    Ok(moment.time.unix_millis())
}

pub(super) fn of(url: &str, key: &str, ca: Option<&Path>) -> Result<BackupDestination> {
    Ok(BackupDestination {
        url: Confidential(complete(url.trim(), &|name| std::env::var(name).ok().filter(|value| !value.is_empty()))?),
        key: Confidential(canonical(key)),
        ca: ca.map(input::setting).transpose()?.unwrap_or_default(),
    })
}

/// A generated key as it was printed, however it was copied. Any other key is only trimmed.
fn canonical(key: &str) -> String {
    let key = key.trim().trim_start_matches("Recovery key:").trim();
    let letters =
        Vec::from_iter(key.chars().filter(|c| *c != '-' && !c.is_whitespace()).map(|c| c.to_ascii_uppercase()));
    match letters.len() == 32 && letters.iter().all(|c| matches!(c, 'A'..='Z' | '2'..='7')) {
        true => Vec::from_iter(letters.chunks(4).map(String::from_iter)).join("-"),
        false => key.to_owned(),
    }
}

/// Expand `s3://` and `file://`, and take missing credentials from the variables of the AWS tools.
fn complete(url: &str, variable: &dyn Fn(&str) -> Option<String>) -> Result<String, ApiError> {
    let Some((scheme, rest)) = url.split_once("://") else { return Ok(url.to_owned()) };
    if scheme == "file" {
        return Ok(rest.to_owned());
    }
    let (login, rest) = rest.rsplit_once('@').map_or((None, rest), |(login, rest)| (Some(login.to_owned()), rest));
    let (place, query) = rest.split_once('?').unwrap_or((rest, ""));
    let mut options = Vec::from_iter(query.split_terminator('&').map(str::to_owned));
    let login = match (login, variable("AWS_ACCESS_KEY_ID").zip(variable("AWS_SECRET_ACCESS_KEY"))) {
        (Some(login), _) => login,
        (None, Some((user, secret))) => {
            options.extend(variable("AWS_SESSION_TOKEN").map(|token| format!("token={}", percent_encode(&token))));
            format!("{}:{}", percent_encode(&user), percent_encode(&secret))
        }
        (None, None) => {
            let error = ApiError::invalid("the URL", "has no credentials");
            return Err(error.hint(
                "write it as https://KEY:SECRET@HOST/BUCKET, or set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
            ));
        }
    };
    let named = options.iter().find_map(|option| option.strip_prefix("region=").map(str::to_owned));
    let region = named.or_else(|| variable("AWS_REGION").inspect(|region| options.push(format!("region={region}"))));
    let (scheme, place) = match scheme {
        "s3" => {
            // A name with dots does not match Amazon's certificate.
            options.extend(
                (!place.split('/').next().unwrap_or_default().contains('.')).then(|| "style=virtual".to_owned()),
            );
            ("https", format!("s3.{}.amazonaws.com/{place}", region.as_deref().unwrap_or("us-east-1")))
        }
        _ => (scheme, place.to_owned()),
    };
    Ok(format!("{scheme}://{login}@{place}{}{}", if options.is_empty() { "" } else { "?" }, options.join("&")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_completed_from_the_environment() {
        let aws = |name: &str| {
            name.strip_prefix("AWS_")
                .map(|name| if name == "REGION" { "north".to_owned() } else { format!("{name:.3}/") })
        };
        for (typed, full) in [
            ("/mnt/b", "/mnt/b"),
            ("file:///mnt/b", "/mnt/b"),
            ("http://k:s@h/b?region=x", "http://k:s@h/b?region=x"),
            ("s3://b/f", "https://ACC%2F:SEC%2F@s3.north.amazonaws.com/b/f?token=SES%2F&region=north&style=virtual"),
            ("s3://k:s@a.b?region=x", "https://k:s@s3.x.amazonaws.com/a.b?region=x"),
        ] {
            assert_eq!(complete(typed, &aws).unwrap(), full);
        }
        assert!(complete("https://h/b", &|_| None).unwrap_err().message.contains("no credentials"));
    }

    #[test]
    fn key_is_accepted_as_people_copy_it() {
        let key = "ABCD-EFGH-IJKL-MNOP-QRST-UVWX-YZ23-4567";
        for typed in
            [format!("Recovery key: {key}\r\n"), key.to_lowercase(), key.replace('-', " "), key.replace('-', "")]
        {
            assert_eq!(canonical(&typed), key);
        }
        assert_eq!(canonical(" my Own-key\n"), "my Own-key");
    }
}
