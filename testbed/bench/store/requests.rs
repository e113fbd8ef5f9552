//! Store workloads: keys, values, and requests prepared before the measurement.

use stdx::Rng;
use store_client::wire::Bytes;

use super::http::write_post;

pub(crate) const VALUE_BYTES: usize = 256;
/// Distinct values. They differ so that no contestant gains by storing one only once.
const VALUES: usize = 64;
/// etcd refuses more than 128 operations.
pub(crate) const PUTS_PER_TXN: usize = 100;

pub(crate) fn key(nth: usize) -> Vec<u8> {
    format!("bench/{nth:09}").into_bytes()
}

/// As base64 in quotes.
pub(crate) fn quoted(bytes: &[u8]) -> String {
    serde_json::to_string(&Bytes::from(bytes)).expect("text can be written as JSON")
}

fn value(rng: &mut Rng) -> Vec<u8> {
    (0..VALUE_BYTES / 8).flat_map(|_| rng.next_u64().to_le_bytes()).collect()
}

fn write_key_field(nth: usize, out: &mut Vec<u8>) {
    let key = key(nth);
    out.extend([0x0a, u8::try_from(key.len()).expect("keys are short")]);
    out.extend(key);
}

/// The body that reads one key, linearizably.
pub(crate) fn range_body(nth: usize) -> String {
    format!(r#"{{"key":{}}}"#, quoted(&key(nth)))
}

/// The body that writes one key.
pub(crate) fn put_body(nth: usize, value: &[u8]) -> String {
    format!(r#"{{"key":{},"value":{}}}"#, quoted(&key(nth)), quoted(value))
}

/// One request for each of many keys, drawn at random.
pub(crate) struct Requests {
    bytes: Vec<u8>,
    ends: Vec<usize>,
    rng: Rng,
}

impl Requests {
    fn new(keys: usize, mut write: impl FnMut(usize, &mut Rng, &mut Vec<u8>)) -> Requests {
        let (mut bytes, mut ends, mut rng) = (Vec::new(), Vec::new(), Rng::new(1));
        for nth in 0..keys {
            write(nth, &mut rng, &mut bytes);
            ends.push(bytes.len());
        }
        Requests { bytes, ends, rng }
    }

    pub(crate) fn puts(keys: usize) -> Requests {
        Requests::new(keys, |nth, rng, out| write_post("/v3/kv/put", &put_body(nth, &value(rng)), out))
    }

    pub(crate) fn reads(keys: usize) -> Requests {
        Requests::new(keys, |nth, _, out| write_post("/v3/kv/range", &range_body(nth), out))
    }

    /// etcd's `PutRequest` as a protocol buffer: field 1 is the key, field 2 the value.
    pub(crate) fn put_messages(keys: usize) -> Requests {
        Requests::new(keys, |nth, rng, out| {
            write_key_field(nth, out);
            // A length of 256 as a varint: seven bits a byte, the lowest first.
            const { assert!(VALUE_BYTES == 2 << 7) };
            out.extend([0x12, 0x80, 0x02]);
            out.extend(value(rng));
        })
    }

    /// etcd's `RangeRequest` for one key. It is linearizable by default.
    pub(crate) fn read_messages(keys: usize) -> Requests {
        Requests::new(keys, |nth, _, out| write_key_field(nth, out))
    }

    pub(crate) fn write_any(&mut self, out: &mut Vec<u8>) {
        let at = self.rng.index(self.ends.len());
        let start = if at == 0 { 0 } else { self.ends[at - 1] };
        out.extend_from_slice(&self.bytes[start..self.ends[at]]);
    }
}

/// Writes every key once, many in a transaction. Made while it runs: a million of them would fill the memory.
pub(crate) struct Fill {
    next: usize,
    values: Vec<String>,
}

impl Fill {
    pub(crate) fn new() -> Fill {
        let mut rng = Rng::new(2);
        Fill { next: 0, values: (0..VALUES).map(|_| quoted(&value(&mut rng))).collect() }
    }

    pub(crate) fn write_next(&mut self, out: &mut Vec<u8>) {
        let mut body = String::with_capacity(PUTS_PER_TXN * (VALUE_BYTES * 2));
        body.push_str(r#"{"success":["#);
        for nth in self.next..self.next + PUTS_PER_TXN {
            body.push_str(if nth == self.next { "" } else { "," });
            body.push_str(r#"{"request_put":{"key":"#);
            body.push_str(&quoted(&key(nth)));
            body.push_str(r#","value":"#);
            body.push_str(&self.values[nth % VALUES]);
            body.push_str("}}");
        }
        body.push_str("]}");
        self.next += PUTS_PER_TXN;
        write_post("/v3/kv/txn", &body, out);
    }
}
