//! Measures the memory for keys.

use pg_appliance_core::checks::{Sample, Usage};

use super::client::{Client, field, fields, key_count, number};
use crate::error::Result;
use crate::figures;

/// Estimates the bytes of the keys that expire from 200 random keys of the database `ARGV[1]`.
const EXPIRING_BYTES: &str = "redis.call('select', ARGV[1]) local bytes = 0 for _ = 1, 200 do \
    local key = redis.call('randomkey') \
    if key and redis.call('pttl', key) >= 0 then bytes = bytes + (redis.call('memory', 'usage', key) or 0) end end \
    return math.floor(bytes * redis.call('dbsize') / 200)";

pub(super) fn measure(client: &Client) -> Result<Sample> {
    let mut connection = client.connect()?;
    let info = connection.call("INFO")?;
    let mut sample = sample(&info);
    // Many small sessions may expire, and a few large keys that stay may take the memory.
    if field(&info, "maxmemory_policy").starts_with("volatile") && sample.memory.used > sample.memory.limit / 4 * 3 {
        sample.evictable = Usage { used: 0, limit: sample.memory.used };
        for database in fields(&info).filter_map(|(name, _)| name.strip_prefix("db")?.parse::<u32>().ok()) {
            let reply = connection.call(&format!("EVAL \"{EXPIRING_BYTES}\" 0 {database}"))?;
            sample.evictable.used += figures::number::<u64>(reply.trim_start_matches(':'))?;
        }
    }
    Ok(sample)
}

/// The figures in a reply to `INFO`.
fn sample(info: &str) -> Sample {
    // The buffers of the log and of replicas, which grow during a backup, do not count against the limit.
    let used = number(info, "used_memory").saturating_sub(number(info, "mem_not_counted_for_evict"));
    let keys = key_count(info);
    let expiring = |(_, value): (&str, &str)| value.split(',').nth(1)?.strip_prefix("expires=")?.parse::<u64>().ok();
    let evictable = match field(info, "maxmemory_policy").split('-').next() {
        Some("allkeys") => keys,
        Some("volatile") => fields(info).filter_map(expiring).sum(),
        _ => 0,
    };
    Sample {
        memory: Usage { used, limit: number(info, "maxmemory") },
        evictable: Usage { used: evictable, limit: keys },
        ..Sample::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn evictable_keys_follow_the_policy_and_buffers_are_not_counted() {
        for (policy, evictable) in [("noeviction", 0), ("volatile-lru", 5), ("allkeys-lfu", 30)] {
            let found = sample(&format!(
                "used_memory:900\r\nmem_not_counted_for_evict:200\r\nmaxmemory:1000\r\nmaxmemory_policy:{policy}\r\n\
                 db0:keys=10,expires=2,avg_ttl=7\r\ndb3:keys=20,expires=3,avg_ttl=0\r\n"
            ));
            assert_eq!(found.memory, Usage { used: 700, limit: 1_000 });
            assert_eq!(found.evictable, Usage { used: evictable, limit: 30 });
        }
    }
}
