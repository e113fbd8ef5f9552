//! Signs users in with passkeys (WebAuthn), and registers them.
//!
//! Anybody can start a ceremony, so its state is sealed and stays with the browser. A passkey accepts only a challenge that is
//! newer than its last one, which makes each response work once.

use api::controller::{
    CreatedSession, Deleted, Passkey, PasskeyChallenge, PasskeyResponse, PasskeyStart, SignInMethod,
};
use api::dashboard::SessionParent;
use api::users::{PasskeyRecord, UserRecord};
use data_encoding::BASE64URL_NOPAD;
use passki::{
    AuthenticationCredential, AuthenticationOptions, AuthenticationState, Passki, RegistrationOptions,
    RegistrationState, ResidentKeyRequirement, StoredPasskey, UserVerificationRequirement,
};
use rpc_server::serve::Call;
use serde::{Deserialize, Serialize};
use store_client::StoreClient;
use types::{ApiError, Code, UserId};

use super::sessions::{self, Applicant};
use crate::limits::{CEREMONY_LASTS_MS, PASSKEYS_MAX};
use crate::records::change::{Change, json, now_text};
use crate::records::ids::digest;
use crate::records::state::Controller;
use crate::records::{credentials, dashboard, secrets, users};

/// The owner for which the state of a ceremony is sealed.
const OWNER: &str = "passkey-ceremony";

#[derive(Serialize, Deserialize)]
struct Ceremony {
    origin: String,
    /// The host name in the origin, which is the relying party's id. Apps on sibling names cannot use it.
    site: String,
    issued_ms: u64,
    purpose: Purpose,
}

#[derive(Serialize, Deserialize)]
enum Purpose {
    SignIn(AuthenticationState),
    /// The passkey of an invitation, with its code.
    Join(String, RegistrationState),
    /// A further passkey of a user.
    Add(UserId, RegistrationState),
}

fn party(origin: &str, site: &str) -> Passki {
    Passki::new(site, &[origin], "Slipway")
}

fn refused(cause: impl std::fmt::Display) -> ApiError {
    let cause = os::text::printable(&cause.to_string(), 200);
    ApiError::new(Code::Unauthorized, format!("the passkey was refused: {cause}"))
        .hint("try again; an admin can send a link for a new passkey with `slipway user invite NAME`")
}

fn challenge(
    controller: &Controller,
    origin: &str,
    begin: impl FnOnce(Passki) -> passki::Result<(serde_json::Value, Purpose)>,
) -> Result<PasskeyChallenge, ApiError> {
    let site = dashboard::own_name(controller, "origin", origin, "")?;
    let (options, purpose) =
        begin(party(origin, site)).map_err(|error| ApiError::new(Code::Internal, error.to_string()))?;
    let issued_ms = os::clock::wall().unix_millis();
    let mut state = json(&Ceremony { origin: origin.to_owned(), site: site.to_owned(), issued_ms, purpose });
    secrets::seal_texts(controller, OWNER, std::iter::once(&mut state))?;
    Ok(PasskeyChallenge { options, state })
}

fn open(controller: &Controller, state: &str) -> Result<Ceremony, ApiError> {
    let expired = || ApiError::invalid("state", "is no challenge of this cluster, or has expired").hint("try again");
    // A text that is not sealed would be passed through.
    let mut text = Some(state.to_owned()).filter(|text| types::secret::is_sealed(text)).ok_or_else(expired)?;
    secrets::open_texts(controller, OWNER, std::iter::once(&mut text))?;
    let is_fresh = |ceremony: &Ceremony| os::clock::wall().unix_millis() < ceremony.issued_ms + CEREMONY_LASTS_MS;
    serde_json::from_str(&text).ok().filter(is_fresh).ok_or_else(expired)
}

fn stored(record: &PasskeyRecord) -> StoredPasskey {
    let decode = |text: &str| BASE64URL_NOPAD.decode(text.as_bytes()).unwrap_or_default();
    let mut passkey = StoredPasskey::default();
    (passkey.credential_id, passkey.public_key) = (decode(&record.credential_id), decode(&record.public_key));
    (passkey.algorithm, passkey.counter) = (record.algorithm, record.counter);
    passkey
}

fn start_registration(party: &Passki, user: &UserRecord) -> passki::Result<(serde_json::Value, RegistrationState)> {
    let known = Vec::from_iter(user.passkeys.iter().map(stored));
    let mut options = RegistrationOptions::default();
    (options.timeout, options.exclude_credentials) = (CEREMONY_LASTS_MS, Some(known.as_slice()));
    // The passkey names its user, and is the only factor.
    (options.resident_key, options.user_verification) =
        (ResidentKeyRequirement::Required, UserVerificationRequirement::Required);
    let (options, state) =
        party.start_passkey_registration(user.id.as_str().as_bytes(), &user.name, &user.name, options)?;
    Ok((serde_json::json!(options), state))
}

/// `POST /sign-in/passkey/start`
pub(super) fn start(controller: &Controller, request: &PasskeyStart) -> Result<PasskeyChallenge, ApiError> {
    let Some(code) = &request.invitation else {
        return challenge(controller, &request.origin, |party| {
            let mut options = AuthenticationOptions::default();
            (options.timeout, options.user_verification) = (CEREMONY_LASTS_MS, UserVerificationRequirement::Required);
            let (options, state) = party.start_passkey_authentication(&[], options)?;
            Ok((serde_json::json!(options), Purpose::SignIn(state)))
        });
    };
    let user = users::invited(&controller.store, &code.0)?;
    challenge(controller, &request.origin, |party| {
        start_registration(&party, &user).map(|(options, state)| (options, Purpose::Join(code.0.clone(), state)))
    })
}

/// Verify a new passkey, and add it to a user.
fn register(
    ceremony: &Ceremony,
    state: &RegistrationState,
    response: &PasskeyResponse,
    user: &mut UserRecord,
) -> Result<Passkey, ApiError> {
    let credential = serde_json::from_value(response.credential.clone()).map_err(refused)?;
    let made =
        party(&ceremony.origin, &ceremony.site).finish_passkey_registration(&credential, state).map_err(refused)?;
    let credential_id = BASE64URL_NOPAD.encode(&made.credential_id);
    let id = digest(&format!("{} {credential_id}", user.id))[..12].to_owned();
    // WebAuthn allows 1,023 bytes for the id, and no key is longer.
    if user.passkeys.iter().any(|own| own.passkey.id == id)
        || made.credential_id.len().max(made.public_key.len()) > 1_100
    {
        return Err(refused("it is registered already, or too long"));
    }
    if user.passkeys.len() >= PASSKEYS_MAX {
        let error = ApiError::new(Code::OverLimit, format!("a user can have {PASSKEYS_MAX} passkeys"));
        return Err(error.hint("remove one on the dashboard's page Account"));
    }
    let client = os::text::printable(&response.client, 200);
    let passkey = Passkey { id, client, site: ceremony.site.clone(), created_at: now_text() };
    user.passkeys.push(PasskeyRecord {
        passkey: passkey.clone(),
        credential_id,
        public_key: BASE64URL_NOPAD.encode(&made.public_key),
        algorithm: made.algorithm,
        counter: made.counter,
        challenged_ms: ceremony.issued_ms,
    });
    Ok(passkey)
}

/// The user before and after a sign-in, and the id of the passkey.
fn verify(
    store: &StoreClient,
    ceremony: &Ceremony,
    response: &PasskeyResponse,
) -> Result<(UserRecord, UserRecord, String), ApiError> {
    let state = match &ceremony.purpose {
        Purpose::SignIn(state) => state,
        Purpose::Add(..) => return Err(refused("its challenge is for another purpose")),
        Purpose::Join(code, state) => {
            let old = users::invited(store, code)?;
            let mut user = UserRecord { invitation: None, ..old.clone() };
            let id = register(ceremony, state, response, &mut user)?.id;
            return Ok((old, user, id));
        }
    };
    let credential: AuthenticationCredential = serde_json::from_value(response.credential.clone()).map_err(refused)?;
    let unknown = || refused("this cluster does not know it");
    let handle = credential.response.user_handle.as_ref().and_then(|text| BASE64URL_NOPAD.decode(text.as_bytes()).ok());
    let id = handle.and_then(|bytes| UserId::parse(str::from_utf8(&bytes).ok()?).ok()).ok_or_else(unknown)?;
    let old = users::get(store, &id)?;
    let mut user = old.clone();
    let record = user.passkeys.iter_mut().find(|own| own.credential_id == credential.raw_id).ok_or_else(unknown)?;
    if ceremony.issued_ms <= record.challenged_ms {
        return Err(refused("it has answered a later challenge"));
    }
    let party = party(&ceremony.origin, &ceremony.site);
    record.counter = party.finish_passkey_authentication(&credential, state, &stored(record)).map_err(refused)?.counter;
    record.challenged_ms = ceremony.issued_ms;
    let id = record.passkey.id.clone();
    Ok((old, user, id))
}

/// `POST /sign-in/passkey`
pub(super) fn sign_in(
    controller: &Controller,
    call: &Call,
    response: &PasskeyResponse,
) -> Result<CreatedSession, ApiError> {
    let (store, ceremony) = (&controller.store, open(controller, &response.state)?);
    let (_, user, passkey) = verify(store, &ceremony, response)?;
    let applicant = Applicant {
        user: credentials::person(store, &user, None)?,
        parent: SessionParent::Passkey(passkey),
        method: SignInMethod::Passkey,
        client: &response.client,
    };
    // Changes are totally ordered, so the second of two equal requests fails here.
    applicant.sign_in(controller, call, || {
        let (old, user, _) = verify(store, &ceremony, response)?;
        Ok(users::put(Change::new(), Some(&old), &UserRecord { signed_in_at: Some(now_text()), ..user }))
    })
}

/// The caller's user, if it has a passkey. One who came through the provider could otherwise keep their access without it.
fn holder(store: &StoreClient, call: &Call) -> Result<UserRecord, ApiError> {
    let user = sessions::person(store, call)?;
    let error = ApiError::new(Code::PreconditionFailed, "the first passkey needs an invitation");
    if user.passkeys.is_empty() {
        Err(error.hint("an admin creates one with `slipway user invite NAME`"))
    } else {
        Ok(user)
    }
}

/// `POST /passkeys/start`
pub(super) fn start_adding(
    controller: &Controller,
    call: &Call,
    request: &PasskeyStart,
) -> Result<PasskeyChallenge, ApiError> {
    let user = holder(&controller.store, call)?;
    challenge(controller, &request.origin, |party| {
        start_registration(&party, &user).map(|(options, state)| (options, Purpose::Add(user.id.clone(), state)))
    })
}

/// `POST /passkeys`
pub(super) fn add(controller: &Controller, call: &Call, response: &PasskeyResponse) -> Result<Passkey, ApiError> {
    let ceremony = open(controller, &response.state)?;
    let added = controller.writer.commit(call, || {
        let old = holder(&controller.store, call)?;
        let mut user = old.clone();
        let passkey = match &ceremony.purpose {
            Purpose::Add(id, state) if *id == user.id => register(&ceremony, state, response, &mut user),
            _ => Err(refused("its challenge is for another purpose")),
        };
        // The caller is signed in, and stays so.
        let passkey = passkey.map_err(|error| ApiError::new(Code::Validation, error.message))?;
        Ok((users::put(Change::new(), Some(&old), &user), passkey))
    });
    Ok(added?.0)
}

/// `DELETE /passkeys/:passkey`
pub(super) fn delete(controller: &Controller, call: &Call) -> Result<Deleted, ApiError> {
    let id = call.param(0);
    controller.writer.commit(call, || {
        let old = sessions::person(&controller.store, call)?;
        let mut user = old.clone();
        user.passkeys
            .extract_if(.., |own| own.passkey.id == id)
            .next()
            .ok_or_else(|| ApiError::not_found("passkey", id))?;
        if user.passkeys.is_empty() && user.identity.is_none() {
            return Err(
                ApiError::new(Code::Conflict, "this is your only way to sign in").hint("add another passkey first")
            );
        }
        Ok((users::put(Change::new(), Some(&old), &user), ()))
    })?;
    Ok(Deleted { id: id.to_owned(), ..Deleted::default() })
}
