//! The messages of a push: advertisement, request, report. See gitprotocol-pack(5); protocol version 2 does not define push.

use std::collections::BTreeSet;
use std::io::{self, Read};

use api::controller::Repository;
use builder::BuildOption;
use types::{ApiError, Fault};

use super::pktline::{self, Band, FLUSH};
use super::refs::{NONE, REFS_MAX, Update, is_id};

const CAPABILITIES: &str =
    "report-status delete-refs side-band-64k quiet atomic ofs-delta push-options object-format=sha1 agent=slipway";

/// Size of a request, excluding its pack.
const REQUEST_BYTES_MAX: u64 = 1 << 20;

/// The ref advertisement that starts a push.
#[must_use]
pub fn advertise(repository: &Repository, protocol: Version) -> Vec<u8> {
    let refs = repository.refs.iter().map(|(name, id)| format!("{id} {name}"));
    let tips = repository.tips.iter().filter(|tip| repository.refs.values().all(|id| id != *tip));
    let mut lines = refs.chain(tips.map(|id| format!("{id} .have")));
    let first = lines.next().unwrap_or_else(|| format!("{NONE} capabilities^{{}}"));
    let version = (protocol == Version::One).then(|| "version 1".to_owned());
    let lines = version.into_iter().chain([format!("{first}\0{CAPABILITIES}")]).chain(lines);
    lines.flat_map(|line| pktline::line(line + "\n")).chain(FLUSH.iter().copied()).collect()
}

/// A version of git's protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Version {
    /// The default.
    Zero = 0,
    /// Version 0 with a version line.
    One = 1,
    /// Used for fetches only.
    Two = 2,
}

impl Version {
    /// The highest version in `GIT_PROTOCOL` or the `Git-Protocol` header.
    #[must_use]
    pub fn parse(text: &str) -> Version {
        let asks = |wanted| text.split(':').any(|word| word == wanted);
        [("version=2", Version::Two), ("version=1", Version::One)]
            .into_iter()
            .find(|(word, _)| asks(*word))
            .map_or(Version::Zero, |(_, version)| version)
    }
}

/// A client's push request. The pack follows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Request {
    /// The ref updates. Empty in a dry run, and if everything is up to date.
    pub updates: Vec<Update>,
    /// Commits whose parents the client does not have.
    pub shallow: BTreeSet<String>,
    options: Vec<String>,
    capabilities: String,
}

/// An option of `git push -o`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PushOption {
    /// An option for the build.
    Build(BuildOption),
    /// Empty the repository instead of deploying.
    Reset,
}

impl Request {
    /// The request that accompanies a pack from another source than a client.
    #[must_use]
    pub fn new(updates: Vec<Update>, shallow: BTreeSet<String>) -> Request {
        Request { updates, shallow, ..Request::default() }
    }

    /// Reads a request, and leaves the pack unread.
    ///
    /// # Errors
    /// If it is truncated, too large or malformed.
    pub fn read(input: &mut dyn Read) -> io::Result<Request> {
        let (mut request, input) = (Request::default(), &mut input.take(REQUEST_BYTES_MAX));
        while let Some(line) = pktline::read(input)? {
            let (line, capabilities) = line.split_once('\0').unwrap_or((&line, ""));
            match line.strip_prefix("shallow ").filter(|id| is_id(id)) {
                Some(id) => drop(request.shallow.insert(id.to_owned())),
                None => {
                    let invalid =
                        || io::Error::other(format!("{:?} is not a valid ref update", os::text::printable(line, 200)));
                    if request.updates.is_empty() {
                        capabilities.clone_into(&mut request.capabilities);
                    }
                    request.updates.push(Update::parse(line).ok_or_else(invalid)?);
                }
            }
            if request.updates.len() + request.shallow.len() > REFS_MAX {
                return Err(io::Error::other(format!("it has more than {REFS_MAX} refs")));
            }
        }
        while request.has("push-options")
            && let Some(option) = pktline::read(input)?
        {
            request.options.push(option);
        }
        Ok(request)
    }

    fn has(&self, capability: &str) -> bool {
        self.capabilities.split(' ').any(|word| word == capability)
    }

    /// Whether the client accepts progress messages.
    #[must_use]
    pub fn has_band(&self) -> bool {
        self.has("side-band-64k")
    }

    /// Parses the push options. Their text is never passed on.
    ///
    /// # Errors
    /// For an unknown option.
    pub fn options(&self) -> Result<BTreeSet<PushOption>, ApiError> {
        let parse = |text: &String| match text.as_str() {
            "rebuild" => Ok(PushOption::Build(BuildOption::Rebuild)),
            "reset" => Ok(PushOption::Reset),
            "no-cache" => Ok(PushOption::Build(BuildOption::NoCache)),
            "update-buildpacks" => Ok(PushOption::Build(BuildOption::UpdateBuildpacks)),
            "accept-worse" => Ok(PushOption::Build(BuildOption::AcceptWorse)),
            _ => Err(Fault::Validation
                .error(format!("there is no push option {:?}", os::text::printable(text, 40)))
                .hint("the options are rebuild, no-cache, update-buildpacks, accept-worse and reset")),
        };
        self.options.iter().map(parse).collect()
    }

    /// The final status report. The ref updates are atomic.
    #[must_use]
    pub fn report(&self, outcome: Result<(), Fault>) -> Vec<u8> {
        let mut report = Vec::new();
        if self.has("report-status") {
            let status = |Update { name, .. }: &Update| match outcome {
                Ok(()) => pktline::line(format!("ok {name}\n")),
                Err(fault) => pktline::line(format!("ng {name} {fault}\n")),
            };
            report =
                [pktline::line("unpack ok\n"), self.updates.iter().flat_map(status).collect(), FLUSH.to_vec()].concat();
        }
        if self.has_band() { [&pktline::banded(Band::Reply, &report), FLUSH].concat() } else { report }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wire() -> Vec<u8> {
        let (id, line) = ("a".repeat(40), |text: String| pktline::line(text));
        let first = format!("{NONE} {id} refs/heads/main\0 report-status side-band-64k push-options");
        [
            line(format!("shallow {id}\n")),
            line(first),
            line(format!("{NONE} {id} refs/tags/v1")),
            FLUSH.into(),
            line("no-cache".into()),
            FLUSH.into(),
        ]
        .concat()
    }

    #[test]
    fn request_is_read_to_its_last_byte_and_no_further() {
        let whole = [wire(), b"PACK".to_vec()].concat();
        let mut rest = whole.as_slice();
        let request = Request::read(&mut rest).unwrap();
        assert_eq!((request.updates.len(), request.shallow.len(), rest), (2, 1, &b"PACK"[..]));
        assert_eq!(request.options().unwrap(), [PushOption::Build(BuildOption::NoCache)].into());
        assert_eq!(
            request.report(Ok(())),
            b"0042\x01000eunpack ok\n0017ok refs/heads/main\n0014ok refs/tags/v1\n00000000"
        );
        assert!((0..wire().len()).all(|cut| Request::read(&mut &whole[..cut]).is_err()));
    }

    #[test]
    fn fuzz_request_is_refused_or_harmless() {
        testkit::sweep("fuzz_request_is_refused_or_harmless", |seed| {
            let mut rng = stdx::Rng::new(seed);
            for _ in 0..200 {
                let mut bytes = wire();
                for _ in 0..=rng.index(3) {
                    let (at, hostile) = (rng.index(bytes.len()), b"\0\n -.;/:^@{\\0f\xff\x1b");
                    bytes[at] = hostile[rng.index(hostile.len())];
                }
                let Ok(request) = Request::read(&mut bytes.as_slice()) else { continue };
                for Update { old, new, name } in &request.updates {
                    assert!(format!("{old}{new}").bytes().all(|byte| byte.is_ascii_hexdigit()));
                    assert!(
                        name.starts_with("refs/") && !name.contains(['\n', '\0', ' ', '\x1b']) && !name.contains(".."),
                        "{name:?}"
                    );
                }
                let _ = request.report(request.options().map(drop).map_err(|error| error.fault()));
            }
        });
    }
}
