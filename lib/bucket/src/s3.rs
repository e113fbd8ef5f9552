//! The S3 calls that backups need, signed with Signature Version 4.

use std::io::Read as _;
use std::ops::Range;

use data_encoding::{BASE64, HEXLOWER};
use host_types::datastore::BucketUrl;
use md5::{Digest as _, Md5};
use os::clock::WallTime;
use outbound::{Client, Options, Response, Trust};
use ring::digest::{SHA256, digest};
use ring::hmac;
use rpc::endpoint::{percent_decode, percent_encode};

use crate::{Error, Object};

/// Maximum size of a listing's page or of an error document.
const XML_BYTES_MAX: u64 = 8 << 20;

/// Attempts to read a body. The client itself repeats only requests whose response has not begun.
const BODY_ATTEMPTS: usize = 3;

pub(crate) struct S3 {
    client: Client,
    scheme: &'static str,
    host: String,
    /// Empty for virtual-host style, and otherwise a slash and the bucket.
    root: String,
    /// Empty, or with a slash at its end.
    folder: String,
    region: String,
    user: String,
    secret: String,
    token: Option<String>,
}

impl std::fmt::Debug for S3 {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "S3({}{})", self.host, self.root)
    }
}

/// A request before it is signed. `query` is encoded and sorted.
#[derive(Default)]
struct Request<'a> {
    method: &'a str,
    path: String,
    query: String,
    range: Option<String>,
    body: &'a [u8],
}

fn sha256(bytes: &[u8]) -> String {
    HEXLOWER.encode(digest(&SHA256, bytes).as_ref())
}

/// The text of the first element of that name.
fn text(xml: &str, name: &str) -> Option<String> {
    let raw = xml.split_once(&format!("<{name}>"))?.1.split_once('<')?.0;
    let entities = [("&lt;", "<"), ("&gt;", ">"), ("&quot;", "\""), ("&#34;", "\""), ("&#43;", "+"), ("&amp;", "&")];
    Some(entities.iter().fold(raw.to_owned(), |text, (entity, plain)| text.replace(entity, plain)))
}

/// The objects of a listing's page that are in `folder`, and the token of the next page. `None` if it is not a whole page.
fn page(xml: &str, folder: &str) -> Option<(Vec<Object>, Option<String>)> {
    let body = xml.trim_end().strip_suffix("</ListBucketResult>")?;
    let mut objects = Vec::new();
    for item in body.split("<Contents>").skip(1) {
        let written = text(item, "LastModified").and_then(|time| WallTime::parse(&time));
        objects.extend(text(item, "Key")?.strip_prefix(folder).map(|name| Object {
            name: name.to_owned(),
            bytes: text(item, "Size").and_then(|size| size.parse().ok()).unwrap_or(0),
            written_ms: written.map_or(0, WallTime::unix_millis),
        }));
    }
    let next = text(body, "NextContinuationToken").filter(|token| !token.is_empty());
    match text(body, "IsTruncated").as_deref() {
        Some("true") => Some((objects, Some(next?))),
        Some(_) => Some((objects, None)),
        None => Some((objects, next)),
    }
}

/// Whether a lifecycle configuration has a rule that expires the noncurrent versions of everything in `folder`.
fn expires_old_versions(xml: &str, folder: &str) -> bool {
    xml.split("<Rule>").skip(1).any(|rule| {
        let is_partial = ["<Tag>", "<ObjectSize"].iter().any(|filter| rule.contains(filter));
        text(rule, "Status").as_deref() == Some("Enabled")
            && rule.contains("<NoncurrentDays>")
            && rule.contains("<NoncurrentVersionExpiration>")
            && folder.starts_with(&text(rule, "Prefix").unwrap_or_default())
            && !is_partial
    })
}

/// The error of a response with an error status.
fn refusal(mut response: Response) -> Error {
    let body = response.body(XML_BYTES_MAX).unwrap_or_default();
    let xml = String::from_utf8_lossy(&body);
    let region = response.header("x-amz-bucket-region").filter(|_| matches!(response.status, 301 | 400));
    let parts = [text(&xml, "Code"), text(&xml, "Message"), region.map(|region| format!("its region is {region}"))];
    let said = os::text::printable(&Vec::from_iter(parts.into_iter().flatten()).join(": "), 240);
    Error::Refused(format!("the bucket: {} {said}", response.status))
}

impl S3 {
    pub(crate) fn new(url: &BucketUrl<'_>, ca: &str) -> Result<S3, Error> {
        let plain = |text: &str| percent_decode(text).unwrap_or_else(|| text.to_owned());
        Ok(S3 {
            client: Client::new(Options { trust: Trust::System { extra: ca.into() }, ..Options::default() })?,
            scheme: url.scheme(),
            host: if url.virtual_host { format!("{}.{}", url.bucket, url.host) } else { url.host.to_owned() },
            root: if url.virtual_host { String::new() } else { format!("/{}", url.bucket) },
            folder: if url.folder.is_empty() { String::new() } else { format!("{}/", url.folder) },
            region: url.region.to_owned(),
            user: plain(url.user),
            secret: plain(url.secret),
            token: url.token.map(plain),
        })
    }

    fn request<'a>(&self, method: &'a str, name: &str) -> Request<'a> {
        Request { method, path: format!("{}/{}{name}", self.root, self.folder), ..Request::default() }
    }

    pub(crate) fn read(&self, name: &str, bytes: Range<u64>, content: &mut Vec<u8>) -> Result<bool, Error> {
        let length = bytes.end - bytes.start;
        // A range that starts at 0 would be an error for an empty object.
        let range = (bytes.start > 0).then(|| format!("bytes={}-{}", bytes.start, bytes.end - 1));
        let Err(mut response) = self.fetch(&Request { range, ..self.request("GET", name) }, length, content)? else {
            return Ok(true);
        };
        if response.status != 404 {
            return Err(refusal(response));
        }
        match text(&String::from_utf8_lossy(&response.body(XML_BYTES_MAX).unwrap_or_default()), "Code").as_deref() {
            Some("NoSuchBucket") => Err(Error::Refused("the bucket: 404 NoSuchBucket".to_owned())),
            _ => Ok(false),
        }
    }

    pub(crate) fn put(&self, name: &str, body: &[u8]) -> Result<(), Error> {
        let response = self.send(&Request { body, ..self.request("PUT", name) })?;
        if (200..300).contains(&response.status) { Ok(()) } else { Err(refusal(response)) }
    }

    pub(crate) fn remove(&self, name: &str) -> Result<(), Error> {
        let response = self.send(&self.request("DELETE", name))?;
        if matches!(response.status, 200..300 | 404) { Ok(()) } else { Err(refusal(response)) }
    }

    /// The response to a deletion shows whether there are versions, without a permission to read the bucket's settings.
    pub(crate) fn keeps_old_versions(&self, unused_name: &str) -> Result<bool, Error> {
        self.put(unused_name, b"probe")?;
        let deleted = self.send(&self.request("DELETE", unused_name))?;
        // A bucket whose versioning is suspended sets a marker too, in place of the object.
        if deleted.header("x-amz-delete-marker") != Some("true") || deleted.header("x-amz-version-id") == Some("null") {
            return Ok(false);
        }
        let mut xml = Vec::new();
        let rules = self.fetch(&self.of_bucket("lifecycle=".to_owned()), XML_BYTES_MAX, &mut xml)?;
        Ok(rules.is_err() || !expires_old_versions(&String::from_utf8_lossy(&xml), &self.folder))
    }

    fn of_bucket(&self, query: String) -> Request<'static> {
        let path = if self.root.is_empty() { "/" } else { &self.root };
        Request { method: "GET", path: path.to_owned(), query, ..Request::default() }
    }

    pub(crate) fn list(&self, prefix: &str) -> Result<Vec<Object>, Error> {
        let prefix = percent_encode(&format!("{}{prefix}", self.folder));
        let mut objects = Vec::new();
        let mut continuation = Some(String::new());
        while let Some(token) = continuation {
            let request = self.of_bucket(format!("{token}list-type=2&prefix={prefix}"));
            let mut xml = Vec::new();
            self.fetch(&request, XML_BYTES_MAX, &mut xml)?.map_err(refusal)?;
            let malformed = || Error::Refused("the bucket: its response is not a listing".to_owned());
            let (found, next) = page(&String::from_utf8_lossy(&xml), &self.folder).ok_or_else(malformed)?;
            objects.extend(found);
            continuation = next.map(|token| format!("continuation-token={}&", percent_encode(&token)));
        }
        Ok(objects)
    }

    /// Read at most `limit` bytes of a successful response. Any other response is returned.
    fn fetch(&self, request: &Request<'_>, limit: u64, content: &mut Vec<u8>) -> Result<Result<(), Response>, Error> {
        let mut attempt = 1;
        loop {
            let response = self.send(request)?;
            if response.status != if request.range.is_some() { 206 } else { 200 } {
                return Ok(Err(response));
            }
            content.clear();
            match response.take(limit).read_to_end(content) {
                Ok(_) => return Ok(Ok(())),
                Err(_) if attempt < BODY_ATTEMPTS => attempt += 1,
                Err(error) => return Err(Error::Refused(format!("read the bucket's response: {error}"))),
            }
        }
    }

    /// The headers of a request, with its signature. `stamp` is as `20130524T000000Z`.
    fn headers(&self, request: &Request<'_>, stamp: &str) -> Vec<(&'static str, String)> {
        let content = sha256(request.body);
        let mut headers = vec![
            ("host", self.host.clone()),
            ("x-amz-content-sha256", content.clone()),
            ("x-amz-date", stamp.to_owned()),
        ];
        headers.extend(self.token.clone().map(|token| ("x-amz-security-token", token)));
        let names = Vec::from_iter(headers.iter().map(|(name, _)| *name)).join(";");
        let lines = String::from_iter(headers.iter().map(|(name, value)| format!("{name}:{value}\n")));
        let canonical = [request.method, &request.path, &request.query, &lines, &names, &content].join("\n");
        let scope = format!("{}/{}/s3/aws4_request", &stamp[..8], self.region);
        let signed = format!("AWS4-HMAC-SHA256\n{stamp}\n{scope}\n{}", sha256(canonical.as_bytes()));
        let mac = |key: Vec<u8>, text: &str| {
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), text.as_bytes()).as_ref().to_vec()
        };
        let signature =
            scope.split('/').chain([signed.as_str()]).fold(format!("AWS4{}", self.secret).into_bytes(), mac);
        let signature = HEXLOWER.encode(&signature);
        let proof =
            format!("AWS4-HMAC-SHA256 Credential={}/{scope}, SignedHeaders={names}, Signature={signature}", self.user);
        headers.push(("authorization", proof));
        // Buckets with Object Lock require a checksum, and this is the only one that all servers know.
        headers.extend((request.method == "PUT").then(|| ("content-md5", BASE64.encode(&Md5::digest(request.body)))));
        headers.extend(request.range.clone().map(|range| ("range", range)));
        headers
    }

    fn send(&self, request: &Request<'_>) -> Result<Response, Error> {
        let stamp = format!("{:.15}Z", os::clock::wall().to_string().replace(['-', ':'], ""));
        let headers = self.headers(request, &stamp);
        let headers = Vec::from_iter(headers.iter().map(|(name, value)| (*name, value.as_str())));
        let separator = if request.query.is_empty() { "" } else { "?" };
        let url = format!("{}://{}{}{separator}{}", self.scheme, self.host, request.path, request.query);
        Ok(self.client.send(request.method, &url, &headers, request.body)?)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Write as _};
    use std::net::TcpListener;

    use super::*;

    const PAGE: &str = "<ListBucketResult xmlns=\"any\"><IsTruncated>true</IsTruncated>\
        <NextContinuationToken>a&amp;b&#43;</NextContinuationToken>\
        <Contents><Key>f/one</Key><LastModified>1970-01-01T00:00:02.500Z</LastModified><Size>7</Size></Contents>\
        <Contents><Key>other</Key></Contents></ListBucketResult>\n";

    #[test]
    fn page_is_whole_or_rejected() {
        let one = Object { name: "one".to_owned(), bytes: 7, written_ms: 2_500 };
        assert_eq!(page(PAGE, "f/"), Some((vec![one], Some("a&b+".to_owned()))));
        assert_eq!(page(&PAGE.replace("NextContinuationToken", "X"), "f/"), None);
        let mut rng = stdx::Rng::new(1);
        for _ in 0..5_000 {
            let mut at = || usize::try_from(rng.below(PAGE.len() as u64 - 1)).unwrap();
            let cut = at();
            assert_eq!(page(&PAGE[..cut], "f/"), None);
            assert!(
                page(&[&PAGE[..cut], &PAGE[at().max(cut)..]].concat(), "f/").is_none_or(|found| found.0.len() <= 1)
            );
        }
    }

    #[test]
    fn lifecycle_rule_counts_only_if_it_covers_the_whole_folder() {
        let rule = "<Rule><Filter><Prefix>backups/</Prefix></Filter><Status>Enabled</Status>\
            <NoncurrentVersionExpiration><NoncurrentDays>7</NoncurrentDays></NoncurrentVersionExpiration></Rule>";
        assert!(expires_old_versions(rule, "backups/one/") && expires_old_versions(&rule.replace("backups/", ""), ""));
        assert!(!expires_old_versions(rule, "other/") && !expires_old_versions(rule, ""));
        for (from, to) in
            [("Enabled", "Disabled"), ("VersionExpiration", "VersionTransition"), ("</Filter>", "<Tag></Tag></Filter>")]
        {
            assert!(!expires_old_versions(&rule.replace(from, to), "backups/"), "{to}");
        }
    }

    #[test]
    fn throttling_server_errors_and_a_broken_body_are_retried() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://key:secret@{}/b?token=to%2Fken", listener.local_addr().unwrap());
        let server = os::thread::spawn("s3", move || {
            ["429 Slow", "503 Slow", "200 OK", "200 OK"].into_iter().zip(["none", "none", "ab", "abcd"]).fold(
                Vec::new(),
                |_, (status, body)| {
                    let (mut stream, _) = listener.accept().unwrap();
                    let head = BufReader::new(&stream)
                        .lines()
                        .map(Result::unwrap)
                        .take_while(|line| !line.is_empty())
                        .collect();
                    write!(stream, "HTTP/1.1 {status}\r\nContent-Length: 4\r\nConnection: close\r\n\r\n{body}")
                        .unwrap();
                    head
                },
            )
        });
        let mut content = Vec::new();
        assert!(crate::Bucket::open(&url, "").unwrap().read("name", 0..9, &mut content).unwrap());
        assert_eq!(content, b"abcd");
        let head: Vec<String> = server.unwrap().join().unwrap();
        assert!(head.contains(&"x-amz-security-token: to/ken".to_owned()), "{head:?}");
    }
}
