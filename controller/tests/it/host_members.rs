//! The members of datastores on the fake host: the rows that they would write, and the results of their tools.

use std::io::Write;

use api::controller::{self as endpoints, Rows, Tool};
use api::datastore::{LIVE_MEMBERS, LiveMember, STATE_ID, STATES};
use api::host::Exec;
use rpc::attach::{Frame, Stream, write_frame};
use store_client::StoreClient;
use store_client::table::Table;
use testkit::wait_until;
use types::datastore::{ClusterState, Member, MemberId, Report, Status, View};

use crate::host::{HOST, NO_ADDRESS};
use crate::world::{LIMIT, World};

/// The results of tools, by job and tool.
const RESULTS: Table<Rows> = Table::new("test/tools/");

/// A datastore whose members all report that they are ready. Its primary is on [`HOST`].
pub(crate) struct Members<'a> {
    store: &'a StoreClient,
    pub(crate) id: String,
}

impl Members<'_> {
    /// Give `app` a new datastore.
    pub(crate) fn start<'a>(world: &'a World, provider: &str, app: &str) -> Members<'a> {
        controller::install_providers(&world.store).unwrap();
        let new = endpoints::NewResource { apps: vec![app.into()], ..endpoints::NewResource::default() };
        let id = world.client.call(&endpoints::RESOURCE_CREATE, &[provider], &new).unwrap().id.to_string();
        let members = Members { store: &world.store, id };
        let jobs = wait_until("the members' jobs", LIMIT, || {
            let mut jobs = world.jobs(&members.id);
            jobs.retain(|job| job.state == "up");
            jobs.sort_by_key(|job| job.id.host().is_none_or(|host| host.as_str() != HOST));
            (jobs.len() == usize::from(members.view().wanted.members)).then_some(jobs)
        });
        let member_id =
            |job: &endpoints::Job| MemberId { seat: api::datastore::slot_of(&job.process_type).unwrap(), copy: 1 };
        let ids = Vec::from_iter(jobs.iter().map(member_id));
        let state = ClusterState {
            generation: 1,
            primary: ids[0],
            sync: ids.get(1).copied(),
            singleton: ids.len() == 1,
            asyncs: ids.iter().skip(2).copied().collect(),
            ..ClusterState::default()
        };
        for (job, id) in jobs.into_iter().zip(ids) {
            let status = if id == state.primary { Status::Serving } else { Status::Following };
            let report = Report { id, generation: 1, status, streams: Some(1), ..Report::default() };
            members.put(Member { job: job.id, address: NO_ADDRESS.to_owned(), report });
        }
        STATES.put(members.store, &[&members.id, STATE_ID], &state, None).unwrap();
        members
    }

    pub(crate) fn view(&self) -> View {
        api::datastore::view(self.store, &self.id).unwrap().unwrap()
    }

    /// Replace a member's row.
    pub(crate) fn put(&self, member: Member) {
        let key = format!("m{}", member.report.id.seat);
        LIVE_MEMBERS.put(self.store, &[&self.id, &key], &LiveMember { member, run: 1, lease: 0 }, None).unwrap();
    }

    /// Have `tool` succeed with these rows in every member.
    pub(crate) fn answer(&self, tool: Tool, rows: &Rows) {
        let name = serde_json::to_string(&tool).unwrap();
        for member in self.view().members.values() {
            RESULTS.put(self.store, &[member.job.as_str(), name.trim_matches('"')], rows, None).unwrap();
        }
    }

    /// Report the open request as done.
    pub(crate) fn finish_request(&self) {
        let view = self.view();
        let state = ClusterState { answered: view.open_request().unwrap().serial, ..view.state.unwrap() };
        STATES.put(self.store, &[&self.id, STATE_ID], &state, None).unwrap();
    }
}

/// Send the result of the tool that `exec` runs in `job`. Returns false if the test has set none.
pub(crate) fn run_tool(store: &StoreClient, job: &str, exec: &Exec, mut output: impl Write) -> bool {
    let [_, member, tool, name] = exec.args.as_slice() else { return false };
    if (member.as_str(), tool.as_str()) != ("member", "tool") {
        return false;
    }
    let Some(rows) = RESULTS.get(store, &[job, name.trim_matches('"')]).unwrap() else { return false };
    let result = serde_json::to_vec(&Ok::<_, String>(rows.value)).unwrap();
    // The controller may have stopped waiting.
    let _ = write_frame(&mut output, &Frame::Bytes(Stream::Stdout, result));
    let _ = write_frame(&mut output, &Frame::Exit(0));
    true
}
