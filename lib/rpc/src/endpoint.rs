//! Endpoint declarations, each shared by the server and the client.

use std::marker::PhantomData;

use host_types::access::Role;
use http1::Method;
use schemars::SchemaGenerator;

use crate::openapi::Content;

/// The permission that an endpoint requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Needs {
    /// No authentication.
    Nothing,
    /// The given role on the app named by the first path parameter.
    App(Role),
    /// That role for some app. The handler checks the app itself, or filters its response by the caller's permissions.
    Some(Role),
    /// Cluster-wide permission.
    Cluster,
}

/// An untyped endpoint description, for listing, documenting and checking all endpoints.
#[derive(Clone, Copy, Debug)]
pub struct Entry {
    /// The name of its constant.
    pub name: &'static str,
    /// The HTTP method.
    pub method: &'static str,
    /// The path pattern.
    pub path: &'static str,
    /// The names of the accepted query parameters. Numeric ones have the suffix `: integer`.
    pub queries: &'static [&'static str],
    /// The required permission.
    pub needs: Needs,
    /// The description.
    pub text: &'static str,
    /// The request body.
    pub body: fn(&mut SchemaGenerator) -> Content,
    /// The response body.
    pub reply: fn(&mut SchemaGenerator) -> Content,
}

/// Declare endpoints, and `TABLE` with all of them, so that server, client and documentation share one definition. The last
/// column is of the type `Impact` at the place of the call.
#[macro_export]
macro_rules! endpoints {
    ($($(#[doc = $text:literal])+ $name:ident: $method:ident $path:literal $([$($query:literal)+])?, $needs:expr, $body:ty => $reply:ty, $impact:expr;)*) => {
        $($(#[doc = $text])+ pub const $name: Endpoint<$body, $reply> = Endpoint::$method($path).needs($needs);)*

        /// All endpoints.
        pub const TABLE: &[$crate::endpoint::Entry] = &[$($crate::endpoint::Entry {
            name: stringify!($name),
            method: stringify!($method),
            path: $path,
            queries: &[$($($query),+)?],
            needs: $needs,
            text: concat!($($text, "\n"),+),
            body: <$body as $crate::openapi::Shape>::content,
            reply: <$reply as $crate::openapi::Shape>::content,
        },)*];

        /// The consequences of the endpoints, in the order of [`TABLE`].
        pub const IMPACTS: &[Impact] = &[$($impact),*];
    };
}

/// A method and path with their request and response types.
///
/// Segments that begin with `:` are parameters. `Q` is the JSON body (`()` for none). `R` is the JSON
/// response, [`Lines<T>`] for a stream of JSON lines, [`Raw`] for bytes, or [`Upgrade`] for a connection
/// that changes its protocol.
#[derive(Debug)]
pub struct Endpoint<Q, R> {
    /// The HTTP method.
    pub method: Method,
    /// The path pattern.
    pub path: &'static str,
    /// The required permission, on APIs that authorize callers.
    pub needs: Needs,
    shape: PhantomData<fn(Q) -> R>,
}

/// A response that is a stream of JSON documents, one per line.
#[derive(Debug)]
pub struct Lines<T>(PhantomData<T>);

/// A request or response body of raw bytes.
#[derive(Debug)]
pub struct Raw;

/// A response that upgrades the connection to another protocol.
#[derive(Debug)]
pub struct Upgrade;

impl<Q, R> Endpoint<Q, R> {
    /// An endpoint of any method.
    #[must_use]
    pub const fn new(method: Method, path: &'static str) -> Endpoint<Q, R> {
        Endpoint { method, path, needs: Needs::Cluster, shape: PhantomData }
    }

    /// Set the required permission.
    #[must_use]
    pub const fn needs(mut self, needs: Needs) -> Endpoint<Q, R> {
        self.needs = needs;
        self
    }

    /// `GET path`.
    #[must_use]
    pub const fn get(path: &'static str) -> Endpoint<Q, R> {
        Endpoint::new(Method::Get, path)
    }

    /// `POST path`.
    #[must_use]
    pub const fn post(path: &'static str) -> Endpoint<Q, R> {
        Endpoint::new(Method::Post, path)
    }

    /// `PUT path`.
    #[must_use]
    pub const fn put(path: &'static str) -> Endpoint<Q, R> {
        Endpoint::new(Method::Put, path)
    }

    /// `DELETE path`.
    #[must_use]
    pub const fn delete(path: &'static str) -> Endpoint<Q, R> {
        Endpoint::new(Method::Delete, path)
    }

    /// The path with its parameters filled in, each percent-encoded.
    ///
    /// # Panics
    /// If there are fewer `params` than the pattern has parameters, which is a bug in the caller.
    #[must_use]
    pub fn fill(&self, params: &[&str]) -> String {
        let mut params = params.iter();
        let mut path = String::with_capacity(self.path.len() + 40);
        for segment in self.path.split('/').skip(1) {
            path.push('/');
            if segment.starts_with(':') {
                let value = params.next().expect("as many parameters as the pattern names");
                path.push_str(&percent_encode(value));
            } else {
                path.push_str(segment);
            }
        }
        path
    }
}

/// Encode everything but unreserved characters.
#[must_use]
pub fn percent_encode(text: &str) -> String {
    use std::fmt::Write as _;
    let mut out = String::with_capacity(text.len());
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.' | b'~') {
            out.push(char::from(byte));
        } else {
            write!(out, "%{byte:02X}").expect("a String takes every write");
        }
    }
    out
}

pub use host_types::text::percent_decode;
