//! Relays a datastore's latest backup from one of its members.

use std::io::{Cursor, Read as _, Write as _};

use api::host::Exec;
use rpc::attach::{Frame, PROTOCOL, Stream, read_frame};
use rpc_server::serve::{Call, Exchange};
use types::access::Role;
use types::{ApiError, Fault};

use crate::changes::resources;
use crate::records::audit;
use crate::records::cluster::hosts;
use crate::records::jobs::template;
use crate::records::resources::datastores;
use crate::records::state::Controller;

/// Maximum length of the member's error in ours.
const ERROR_CHARS_MAX: usize = 1_000;

/// `GET /providers/:provider/resources/:resource/datastore/export`
pub(crate) fn get(controller: &Controller, call: &Call, exchange: &mut Exchange<'_>) -> Result<(), ApiError> {
    let view = datastores::view(controller, resources::allowed(controller, call, Role::AppAdmin)?.id.as_str())?;
    let member = view.primary().or(view.members.values().next());
    let member = member.ok_or_else(|| datastores::not_now(&view, "has no running member"))?;
    let host = &view.wanted.seats[&member.report.id.seat].host;
    audit::note(controller, call, Some(&view.wanted.app), "export".to_owned());
    let exec = Exec { args: [template::BINARY, "member", "export"].map(str::to_owned).into(), ..Exec::default() };
    let client = hosts::client(controller, host).timeout(None);
    let begun = client.upgrade(&api::host::EXEC, &[member.job.as_str()], &[], PROTOCOL, &exec);
    let (stream, early) = begun.map_err(|error| hosts::told(host, error))?;
    let mut frames = Cursor::new(early).chain(stream);
    let mut said = String::new();
    let mut has_begun = false;
    loop {
        match read_frame(&mut frames) {
            Ok(Some(Frame::Bytes(Stream::Stdout, bytes))) if !bytes.is_empty() => {
                let sent = match std::mem::replace(&mut has_begun, true) {
                    false => exchange.stream("application/octet-stream").write_all(&bytes),
                    true => exchange.resume_stream().write_all(&bytes),
                };
                if sent.is_err() {
                    break;
                }
            }
            Ok(Some(Frame::Bytes(_, bytes))) => {
                said = os::text::printable(&(said + &String::from_utf8_lossy(&bytes)), ERROR_CHARS_MAX);
            }
            Ok(Some(Frame::Exit(0))) if has_begun => return Ok(()),
            Ok(None | Some(Frame::Exit(_))) | Err(_) => break,
            Ok(Some(_)) => {}
        }
    }
    if !has_begun {
        return Err(Fault::DatastoreFailed.error(format!("{} cannot be exported: {said}", view.wanted.name)));
    }
    log::warn!(datastore:% = view.wanted.name, error:% = said; "export failed");
    // Without its last chunk the response is a failure to every HTTP client.
    exchange.hang_up();
    Ok(())
}
