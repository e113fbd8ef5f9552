//! Users for tests: an authenticator in software, and the steps by which a person joins and logs a terminal in.

use std::io::Read as _;

use api::controller::{
    self as endpoints, DeviceApproval, DeviceSignIn, InvitationLink, NewUser, PasskeyChallenge, PasskeyResponse,
    PasskeyStart, user_code,
};
use api::keyring::Confidential;
use data_encoding::BASE64URL_NOPAD;
use http1::Method;
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use rpc::client::Body;
use rpc::{CallError, Client};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use types::ApiError;
use types::access::Role;

use crate::permissions::outside;
use crate::world::World;

pub(crate) const ORIGIN: &str = "https://dashboard.example.org";

/// The flags of an authenticator's data: the user is present and verified, and a new key follows.
const VERIFIED: u8 = 0x05;
const WITH_KEY: u8 = 0x40;

/// A cluster with a dashboard and these apps.
pub(crate) fn world(apps: &[&str]) -> World {
    let world = World::new();
    crate::sessions::install(&world);
    apps.iter().for_each(|app| drop(world.app(app)));
    world
}

/// Send `METHOD PATH` with a body. Returns the whole response as text, or the refusal.
///
/// A timeout or a lost connection is neither, and fails the test.
pub(crate) fn send(client: &Client, request: &str, body: &Value) -> Result<String, ApiError> {
    let (method, path) = request.split_once(' ').unwrap();
    let methods = [Method::Get, Method::Post, Method::Put, Method::Delete];
    let method = methods.iter().find(|one| one.as_str().eq_ignore_ascii_case(method)).unwrap();
    let headers = [("Content-Type", "application/json"), ("Accept", "application/json")];
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let mut response = match client.request(method, path, &headers, Body::Bytes(body.as_bytes())) {
        Ok(response) => response,
        Err(CallError::Refused(error)) => return Err(error),
        Err(error) => panic!("the outcome of {request} is unknown: {error:?}"),
    };
    let mut bytes = Vec::new();
    if let Err(error) = response.read_to_end(&mut bytes) {
        panic!("the rest of the response to {request} is unknown: {error}");
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

pub(crate) struct Passkey {
    key: Ed25519KeyPair,
    user_handle: Value,
}

impl Passkey {
    fn id(&self) -> &[u8] {
        &self.key.public_key().as_ref()[..16]
    }

    fn response(&self, challenge: PasskeyChallenge, origin: &str) -> PasskeyResponse {
        let text = |bytes: &[u8]| BASE64URL_NOPAD.encode(bytes);
        let is_new = challenge.options["user"].is_object();
        let kind = if is_new { "webauthn.create" } else { "webauthn.get" };
        let client = json!({ "type": kind, "challenge": challenge.options["challenge"], "origin": origin }).to_string();
        let site = Sha256::digest(ORIGIN.trim_start_matches("https://"));
        let response = if is_new {
            // CBOR: an Ed25519 key in COSE's form, in an attestation of the format "none".
            let key = [b"\xa4\x01\x01\x03\x27\x20\x06\x21\x58\x20", self.key.public_key().as_ref()].concat();
            let data = [&site[..], &[VERIFIED | WITH_KEY], &[0; 20], &[0, 16], self.id(), &key].concat();
            let object = [
                &b"\xa3\x63fmt\x64none\x67attStmt\xa0\x68authData\x58"[..],
                &[u8::try_from(data.len()).unwrap()],
                &data,
            ]
            .concat();
            json!({ "clientDataJSON": text(client.as_bytes()), "attestationObject": text(&object) })
        } else {
            let data = [&site[..], &[VERIFIED], &[0; 4]].concat();
            let signature = self.key.sign(&[&data[..], &Sha256::digest(&client)].concat());
            json!({
                "clientDataJSON": text(client.as_bytes()), "authenticatorData": text(&data),
                "signature": text(signature.as_ref()), "userHandle": self.user_handle,
            })
        };
        let id = text(self.id());
        let credential =
            json!({ "id": id, "rawId": id, "type": "public-key", "response": response, "clientExtensionResults": {} });
        PasskeyResponse { state: challenge.state, credential, client: "test".into() }
    }

    /// The answer to a new challenge for a sign-in, from a page at `origin`.
    pub(crate) fn answer(&self, world: &World, origin: &str) -> PasskeyResponse {
        self.response(challenge(world, None).unwrap(), origin)
    }
}

fn challenge(world: &World, invitation: Option<&str>) -> Result<PasskeyChallenge, CallError> {
    let start = PasskeyStart { origin: ORIGIN.into(), invitation: invitation.map(|code| Confidential(code.into())) };
    outside(world.dir.path(), "").call(&endpoints::SIGN_IN_PASSKEY_START, &[], &start)
}

/// The session for a response.
pub(crate) fn sign_in(world: &World, response: &PasskeyResponse) -> Result<Client, CallError> {
    let created = outside(world.dir.path(), "").call(&endpoints::SIGN_IN_PASSKEY, &[], response)?;
    Ok(outside(world.dir.path(), &created.secret.0))
}

/// The code of a new invitation.
pub(crate) fn invite(admin: &Client, name: &str, role: Role, apps: &[&str]) -> Result<String, CallError> {
    let new = NewUser {
        name: name.into(),
        role: Some(role),
        apps: apps.iter().map(ToString::to_string).collect(),
        address: None,
        reset: false,
    };
    Ok(InvitationLink::parse(&admin.call(&endpoints::USER_INVITE, &[], &new)?.url.0).unwrap().code)
}

pub(crate) struct Person {
    pub(crate) browser: Client,
    pub(crate) passkey: Passkey,
}

pub(crate) fn accept(world: &World, code: &str) -> Result<Person, CallError> {
    let challenge = challenge(world, Some(code))?;
    let key = Ed25519KeyPair::from_seed_unchecked(&Sha256::digest(os::entropy::secret())).unwrap();
    let passkey = Passkey { key, user_handle: challenge.options["user"]["id"].clone() };
    Ok(Person { browser: sign_in(world, &passkey.response(challenge, ORIGIN))?, passkey })
}

pub(crate) fn join(world: &World, name: &str, role: Role, apps: &[&str]) -> Person {
    accept(world, &invite(&world.client, name, role, apps).unwrap()).unwrap()
}

/// The client of a terminal whose login a browser has approved.
pub(crate) fn log_in(world: &World, browser: &Client) -> Client {
    outside(world.dir.path(), &login_secret(world, browser))
}

/// The token of such a terminal.
pub(crate) fn login_secret(world: &World, browser: &Client) -> String {
    let request = DeviceSignIn { device_code: Confidential(os::entropy::secret()), machine: "laptop".into() };
    let poll = || outside(world.dir.path(), "").call(&endpoints::SIGN_IN_DEVICE, &[], &request).unwrap();
    assert!(poll().is_none());
    browser
        .call(&endpoints::DEVICE_APPROVE, &[], &DeviceApproval { user_code: user_code(&request.device_code.0) })
        .unwrap();
    let token = poll().unwrap();
    assert!(poll().is_none(), "an approval works once");
    token.secret
}
