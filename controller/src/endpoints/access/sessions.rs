//! Creates, lists and ends the sessions of the dashboard, and its single-use sign-in links.

use std::sync::PoisonError;

use api::controller::{CURRENT, CreatedSession, Deleted, LinkSignIn, NewSession, Session, SignInLink, SignInMethod};
use api::dashboard::{LINK_PATH, SESSIONS, SessionParent, SessionRecord};
use api::keyring::Confidential;
use os::clock::WallTime;
use rpc_server::serve::Call;
use stdx::IntoTree as _;
use store_client::StoreClient;
use types::access::{Grant, Principal, Role};
use types::{ApiError, Code, KeyId};

use super::bearer::Credential;
use crate::limits::{
    LINK_LASTS_MS, SESSION_LASTS_MS, SESSIONS_MAX, SESSIONS_PER_APP_MAX, SESSIONS_PER_USER_MAX, SIGN_INS_PER_MINUTE_MAX,
};
use crate::records::change::{self, By, Caller, Change, json};
use crate::records::ids::digest;
use crate::records::state::Controller;
use crate::records::{dashboard, sessions, users};

/// The ended sessions that are removed with each new one.
const PRUNED_MAX: usize = 20;

/// A user who is about to get a session or a link.
pub(super) struct Applicant<'a> {
    pub(super) user: Principal,
    pub(super) parent: SessionParent,
    pub(super) method: SignInMethod,
    pub(super) client: &'a str,
}

impl Applicant<'_> {
    /// Count a sign-in or a link. Even the role app-read can have them, and each displaces an entry of the audit log.
    fn admit(&self, controller: &Controller) -> Result<(), ApiError> {
        let minute = os::clock::wall().unix_millis() / 60_000;
        let mut counts = controller.sign_ins.lock().unwrap_or_else(PoisonError::into_inner);
        counts.retain(|(other, _), _| *other == minute);
        let count = counts.entry((minute, self.user.name.clone())).or_default();
        *count += 1;
        if *count > SIGN_INS_PER_MINUTE_MAX && !matches!(self.parent, SessionParent::Host(_)) {
            let error = ApiError::retryable(Code::RateLimited, format!("{} has signed in too often", self.user.name));
            return Err(error.hint("try again in a minute"));
        }
        Ok(())
    }

    /// A new record that lasts this long, and its secret. It does not outlast the user's token.
    fn record(&self, lasts_ms: u64) -> (SessionRecord, Confidential) {
        let id = KeyId::parse(&os::entropy::secret()[..12]).expect("hexadecimal digits are an id");
        let secret = format!("{}{id}_{}", sessions::MARK, os::entropy::secret());
        let now = os::clock::wall();
        let limit_ms = Some(self.user.ends_ms).filter(|end| *end > 0).unwrap_or(u64::MAX);
        let expires_ms = limit_ms.min(now.unix_millis() + lasts_ms);
        let session = Session {
            id,
            name: self.user.name.clone(),
            grant: self.user.grant.clone(),
            method: self.method,
            client: os::text::printable(self.client, 200),
            created_at: now.to_string(),
            expires_at: WallTime::from_unix_millis(expires_ms).to_string(),
            is_current: false,
        };
        let proof = digest(&secret);
        let user = self.user.origin.ownership.user_id.clone().filter(|_| self.user.origin.is_person);
        (
            SessionRecord { session, proof, expires_ms, parent: self.parent.clone(), is_link: false, user },
            Confidential(secret),
        )
    }

    /// Store a session, together with the change of `first`. The audit log has it under the user's name.
    pub(super) fn sign_in(
        &self,
        controller: &Controller,
        call: &Call,
        first: impl Fn() -> Result<Change, ApiError>,
    ) -> Result<CreatedSession, ApiError> {
        self.admit(controller)?;
        let (record, secret) = self.record(SESSION_LASTS_MS);
        let caller = Caller { principal: self.user.clone(), request: change::request(call) };
        controller.writer.commit(By::Caller(&caller), || Ok((add(controller, first()?, &record)?, ())))?;
        Ok(CreatedSession { session: record.session, secret })
    }
}

/// Add a record, and remove expired ones and the user's oldest.
fn add(controller: &Controller, change: Change, record: &SessionRecord) -> Result<Change, ApiError> {
    let now_ms = os::clock::wall().unix_millis();
    let mut rows = SESSIONS.list(&controller.store, &[])?.0;
    rows.sort_by_key(|row| std::cmp::Reverse(row.created));
    let (live, expired): (Vec<_>, Vec<_>) = rows.iter().partition(|row| row.value.expires_ms > now_ms);
    let own = live.iter().filter(|row| row.value.parent == record.parent && row.value.is_link == record.is_link);
    // Nobody can keep others out by filling the table, or displace users with more permissions.
    let rank = |grant: &Grant| (grant.apps.is_empty(), grant.role);
    let displaced = live.iter().min_by_key(|row| (rank(&row.value.session.grant), row.created));
    let app = record.session.grant.apps.first();
    let of_app = Vec::from_iter(live.iter().filter(|row| app.is_some() && row.value.session.grant.apps.first() == app));
    let displaced = match of_app.len() >= SESSIONS_PER_APP_MAX {
        true => of_app.into_iter().min_by_key(|row| (rank(&row.value.session.grant), row.created)),
        false => displaced.filter(|_| live.len() >= SESSIONS_MAX),
    };
    if displaced.is_some_and(|row| rank(&row.value.session.grant) > rank(&record.session.grant)) {
        let error = ApiError::new(
            Code::OverLimit,
            format!("a cluster can have {SESSIONS_MAX} sessions, and one app {SESSIONS_PER_APP_MAX}"),
        );
        return Err(error.hint("`slipway dashboard sessions` lists them, and `slipway dashboard revoke ID` ends one"));
    }
    let removed = own.skip(SESSIONS_PER_USER_MAX - 1).chain(displaced).chain(&expired).take(PRUNED_MAX);
    let removed = removed.map(|row| &row.id).into_set().into_iter();
    let id = record.session.id.as_str();
    let change = change.with(|txn| {
        let txn = removed.fold(txn, |txn, id| txn.delete(&SESSIONS.key(&[id])));
        SESSIONS.put_in(txn, &[id], record)
    });
    Ok(change.tell(None, if record.is_link { "sign_in_link" } else { "session" }, id, json(&record.session)))
}

/// The caller as the parent of a new session. A session gets no other, with which it could last for ever.
fn applicant<'a>(call: &Call, method: SignInMethod, client: &'a str) -> Result<Applicant<'a>, ApiError> {
    let parent = match Credential::of(call) {
        Credential::Session(_) => {
            return Err(ApiError::new(Code::Forbidden, "a session cannot create another").hint("use a token"));
        }
        Credential::Token(id) => SessionParent::Token(id),
        Credential::None => SessionParent::Host(call.by().name.clone()),
    };
    Ok(Applicant { user: call.by().clone(), parent, method, client })
}

/// The user behind a browser that has signed in with a passkey or at the provider.
pub(super) fn person(store: &StoreClient, call: &Call) -> Result<api::users::UserRecord, ApiError> {
    let origin = &call.by().origin;
    let id = origin.ownership.user_id.as_ref().filter(|_| origin.is_person).ok_or_else(|| {
        ApiError::new(Code::PreconditionFailed, format!("this needs the browser of a user, and not {}", call.by().name))
            .hint("sign in to the dashboard with a passkey or through the identity provider")
    })?;
    users::get(store, id)
}

/// `POST /sessions`
pub(crate) fn create(controller: &Controller, call: &Call, new: &NewSession) -> Result<CreatedSession, ApiError> {
    applicant(call, SignInMethod::Token, &new.client)?.sign_in(controller, call, || Ok(Change::new()))
}

/// `POST /sign-in-links`
pub(crate) fn create_link(controller: &Controller, call: &Call) -> Result<SignInLink, ApiError> {
    let applicant = applicant(call, SignInMethod::Link, "")?;
    applicant.admit(controller)?;
    let (record, code) = applicant.record(LINK_LASTS_MS);
    let address = dashboard::address(controller)?;
    let warning = dashboard::warning(controller, &address)?;
    let record = SessionRecord { is_link: true, ..record };
    controller.writer.commit(call, || Ok((add(controller, Change::new(), &record)?, ())))?;
    let url = Confidential(format!("{}{LINK_PATH}#{}", address.origin, code.0));
    Ok(SignInLink { url, expires_at: record.session.expires_at, warning })
}

/// `POST /sign-in/link`
pub(crate) fn redeem(controller: &Controller, call: &Call, request: &LinkSignIn) -> Result<CreatedSession, ApiError> {
    let store = &controller.store;
    let spent = || {
        ApiError::new(Code::Unauthorized, "the link was already used, or has expired")
            .hint("`slipway dashboard` creates a new one")
    };
    let find = || sessions::find(store, &request.code.0)?.filter(|record| record.is_link).ok_or_else(spent);
    let link = find()?;
    let user = sessions::user(store, &link)?.ok_or_else(spent)?;
    let applicant = Applicant { user, parent: link.parent, method: SignInMethod::Link, client: &request.client };
    // Changes are totally ordered, so the second of two requests no longer finds the link.
    applicant.sign_in(controller, call, || {
        let key = SESSIONS.key(&[find()?.session.id.as_str()]);
        Ok(Change::new().with(|txn| txn.delete(&key)))
    })
}

/// `GET /sessions`
pub(crate) fn list(controller: &Controller, call: &Call) -> Result<Vec<Session>, ApiError> {
    let mut rows = SESSIONS.list(&controller.store, &[])?.0;
    rows.sort_by_key(|row| std::cmp::Reverse(row.created));
    let (current, own) = match Credential::of(call) {
        Credential::Session(id) => {
            let parent = rows.iter().find(|row| row.id == id.as_str()).map(|row| row.value.parent.clone());
            (Some(id), parent)
        }
        Credential::Token(id) => (None, Some(SessionParent::Token(id))),
        Credential::None => (None, None),
    };
    let by = call.by();
    let administered = Some(by.grant.at_least(Role::AppAdmin)).filter(|grant| grant.role >= Role::AppAdmin);
    let mut visible = Vec::new();
    for record in rows.into_iter().map(|row| row.value).filter(|record| !record.is_link) {
        let is_whole = by.origin.ownership.role_max == Some(Role::ClusterAdmin);
        let is_own = own.as_ref() == Some(&record.parent);
        // A session's user is read only if the caller may have a claim to it.
        if !is_own && !is_whole && !administered.as_ref().is_some_and(|grant| grant.includes(&record.session.grant)) {
            continue;
        }
        let Some(user) = sessions::user(&controller.store, &record)? else { continue };
        let is_same_user = is_whole && user.origin.ownership.user_id == by.origin.ownership.user_id;
        if is_own || is_same_user || administered.as_ref().is_some_and(|grant| grant.includes(&user.grant)) {
            let is_current = current.as_ref() == Some(&record.session.id);
            visible.push(Session { is_current, grant: user.grant, ..record.session });
        }
    }
    Ok(visible)
}

/// `DELETE /sessions/:session`
pub(crate) fn delete(controller: &Controller, call: &Call) -> Result<Deleted, ApiError> {
    let name = call.param(0);
    let is_meant = |session: &Session| session.id.as_str() == name || (name == CURRENT && session.is_current);
    let missing = || ApiError::not_found("session", name).hint("`slipway dashboard sessions` lists them");
    let session = list(controller, call)?.into_iter().find(is_meant).ok_or_else(missing)?;
    let id = session.id.as_str();
    controller.writer.commit(call, || {
        let change = Change::new().with(|txn| txn.delete(&SESSIONS.key(&[id])));
        Ok((change.tell(None, "session_deletion", id, json(&session)), ()))
    })?;
    Ok(Deleted { id: id.to_owned(), ..Deleted::default() })
}
