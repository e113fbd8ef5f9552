//! Logs the CLI in through a browser, which may be on another machine, as in RFC 8628.
//!
//! The CLI chooses a secret, and shows a code that follows from it. A user approves that code, and the CLI then exchanges the secret
//! for a token. Nothing is stored before the approval.

use api::controller::{DeviceApproval, DeviceSignIn, MadeToken, user_code};
use api::users::{LOGIN_APPROVALS, LoginApproval};
use rpc_server::serve::Call;
use types::access::Role;
use types::{ApiError, Code};

use super::{sessions, tokens};
use crate::changes::credentials::tokens::is_name_char;
use crate::limits::{CEREMONY_LASTS_MS, SESSIONS_PER_USER_MAX};
use crate::records::change::{self, By, Caller, Change, json};
use crate::records::state::Controller;
use crate::records::{credentials, users};

/// The characters of a code, without its dashes.
const CODE_CHARS: usize = 12;

/// The least length of a device code. A shorter one could be found from the code that a user sees.
const DEVICE_CODE_CHARS_MIN: usize = 32;

/// A code in its stored form. Base32 has no 0, 1 and 8, so these are misread letters.
fn normal(code: &str) -> Option<String> {
    let letter = |c: char| match c {
        '0' => 'O',
        '1' => 'I',
        '8' => 'B',
        c => c.to_ascii_uppercase(),
    };
    let code: String = code.chars().filter(|c| !matches!(c, '-' | ' ')).map(letter).collect();
    (code.len() == CODE_CHARS && code.chars().all(|c| c.is_ascii_alphanumeric() && c != '9')).then_some(code)
}

/// `POST /login-approvals`
pub(super) fn approve(controller: &Controller, call: &Call, approval: &DeviceApproval) -> Result<(), ApiError> {
    let store = &controller.store;
    let code = normal(&approval.user_code);
    let code =
        code.ok_or_else(|| ApiError::invalid("code", "is not one that `slipway login` shows, such as ABCD-EFGH-2345"))?;
    let approved = controller.writer.commit(call, || {
        let (user, now_ms) = (sessions::person(store, call)?, os::clock::wall().unix_millis());
        let mut others = LOGIN_APPROVALS.list(store, &[])?.0;
        others.retain(|row| row.id != code);
        let (open, expired): (Vec<_>, Vec<_>) = others.iter().partition(|row| now_ms < row.value.expires_ms);
        if open.iter().filter(|row| row.value.user == user.id).count() >= SESSIONS_PER_USER_MAX {
            return Err(ApiError::new(Code::RateLimited, "too many of your approvals are unused")
                .hint("try again in ten minutes"));
        }
        let record = LoginApproval { user: user.id.clone(), expires_ms: now_ms + CEREMONY_LASTS_MS };
        let change = Change::new().with(|txn| {
            let expired = expired.iter().take(SESSIONS_PER_USER_MAX);
            LOGIN_APPROVALS.put_in(
                expired.fold(txn, |txn, row| txn.delete(&LOGIN_APPROVALS.key(&[&row.id]))),
                &[&code],
                &record,
            )
        });
        Ok((change.tell(None, "login_approval", user.id.as_str(), json(&user.name)), ()))
    });
    approved.map(drop)
}

/// `POST /sign-in/device`
pub(super) fn sign_in(
    controller: &Controller,
    call: &Call,
    request: &DeviceSignIn,
) -> Result<Option<MadeToken>, ApiError> {
    let store = &controller.store;
    if request.device_code.0.len() < DEVICE_CODE_CHARS_MIN {
        return Err(ApiError::invalid(
            "device_code",
            &format!("must have at least {DEVICE_CODE_CHARS_MIN} random characters"),
        ));
    }
    let code = user_code(&request.device_code.0).replace('-', "");
    let approved = || {
        let row = LOGIN_APPROVALS.get(store, &[&code])?;
        Ok::<_, ApiError>(
            row.map(|row| row.value).filter(|approval| os::clock::wall().unix_millis() < approval.expires_ms),
        )
    };
    let Some(approval) = approved()? else { return Ok(None) };
    let user = users::get(store, &approval.user)?;
    let principal = credentials::person(store, &user, None)?;
    let machine: String = request.machine.chars().filter(|c| is_name_char(*c)).take(40).collect();
    let name = format!("{}-{}", if machine.is_empty() { "cli" } else { &machine }, code[..4].to_ascii_lowercase());
    let whole = (principal.grant.clone(), credentials::owned_by(&user, Some(Role::ClusterAdmin)));
    let (record, made) = tokens::draft(principal.name.clone(), &name, whole, None);
    let caller = Caller { principal, request: change::request(call) };
    let add = || {
        approved()?.ok_or_else(|| ApiError::new(Code::Unauthorized, "the approval was already used"))?;
        let (change, is_added) = tokens::add_or_make_room(store, &record)?;
        Ok((if is_added { change.with(|txn| txn.delete(&LOGIN_APPROVALS.key(&[&code]))) } else { change }, is_added))
    };
    while !controller.writer.commit(By::Caller(&caller), add)?.0 {}
    Ok(Some(made))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn code_is_read_as_people_type_it() {
        assert_eq!(normal("a0c1-efgh 2348").as_deref(), Some("AOCIEFGH234B"));
        assert_eq!(normal(&user_code("secret")), Some(user_code("secret").replace('-', "")));
        assert_eq!(["", "ABCD-EFGH", "ABCD-EFGH-234/", "ABCD-EFGH-2349"].map(normal), [const { None }; 4]);
    }
}
