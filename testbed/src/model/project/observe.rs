//! Reads what the services of a project run, from their own answers.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use api::controller as endpoints;
use types::compose::ComposeStatus;

use crate::Cluster;
use crate::cluster::HTTP_PORT;
use crate::http::Connection;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// The page of every service. It gives empty data the mark in the request, so each volume and database has a mark of its own.
pub(super) const PAGE: &str = r#"#!/bin/sh
volume=none database=none
if grep -q ' /data ' /proc/mounts; then
  [ -f /data/mark ] || echo "$QUERY_STRING" > /data/mark
  volume=$(cat /data/mark)
fi
if [ -n "$STORE" ]; then
  set -- $(echo "$STORE" | busybox sed -E 's|redis://[^:]*:([^@]*)@([^:]*):([0-9]*).*|\1 \2 \3|')
  database=$(busybox printf 'AUTH %s\r\nSET mark %s NX\r\nGET mark\r\nQUIT\r\n' "$1" "$QUERY_STRING" |
    busybox nc -w 5 "$2" "$3" | busybox tr -d '\r' | grep -Ex '[0-9]+')
fi
echo "Content-Type: text/plain"
echo
echo "$CODE $TONE $KEY $volume ${database:-unreachable:$STORE}"
"#;

/// The answer of a service, and the state that the controller gives it.
#[derive(Clone, Debug)]
pub(super) struct Seen {
    pub(super) status: ComposeStatus,
    pub(super) code: u32,
    pub(super) tone: u32,
    pub(super) key: String,
    /// The mark that it gives to empty data.
    pub(super) fresh: u32,
    /// The marks of its volume and of its database.
    pub(super) marks: [Option<u32>; 2],
}

/// The services of a project that have jobs, by app. `mark` is raised for each.
pub(super) fn services(host: &Cluster, project: &str, mark: &mut u32) -> Result<BTreeMap<String, Seen>> {
    let mut all = BTreeMap::new();
    for status in host.controller().call(&endpoints::COMPOSE, &[project], &())? {
        if status.desired > 0 {
            *mark += 1;
            let app = status.app.to_string();
            all.insert(app.clone(), ask(host, status, *mark).context(app)?);
        }
    }
    Ok(all)
}

fn ask(host: &Cluster, status: ComposeStatus, fresh: u32) -> Result<Seen> {
    let domain = status.addresses.first().and_then(|address| address.url.split(['/', ':']).nth(3));
    let mut connection = Connection::open(&host.net, HTTP_PORT, REQUEST_TIMEOUT)?;
    let answer = connection.get(domain.context("it has no URL")?, &format!("/cgi-bin/state?{fresh}"))?;
    let words = Vec::from_iter(answer.body.split_whitespace());
    ensure!(answer.status == 200 && words.len() == 5, "it answers {}: {}", answer.status, answer.body);
    let mark = |word: &str| if word == "none" { Ok(None) } else { word.parse().map(Some).context(answer.body.clone()) };
    Ok(Seen {
        status,
        code: words[0].parse()?,
        tone: words[1].parse()?,
        key: words[2].to_owned(),
        fresh,
        marks: [mark(words[3])?, mark(words[4])?],
    })
}

/// The number of a project's latest revision.
pub(super) fn revision(host: &Cluster, project: &str) -> Result<u64> {
    let all = host.controller().call(&endpoints::COMPOSE_REVISIONS, &[project], &())?;
    Ok(all.first().context("the project has no revision")?.number)
}
