//! The format of the history of one app or host: a file of fixed size with two circular buffers of records.
//!
//! The first buffer has a record per minute, and the second the sum of each ten. A record's position follows from its time, and it
//! carries that time and a checksum, so the file needs no header, index or recovery: a torn record is a gap.

use std::collections::BTreeMap;
use std::ops::Range;

use api::metrics::{self, COARSE_STEP_S, FINE_RETENTION_S, FINE_STEP_S, HistoryQuery, MetricsPoint, RETENTION_S};
use types::AppId;
use types::traffic::{BUCKETS_US, Tally};

/// The size of a stored record. All numbers are little-endian: the checksum of the rest (4 bytes), the Unix minute (4), CPU time
/// (6), the slowest request (2), memory (8), then 4 bytes each for the recorded time, the requests, the errors and the 15 buckets.
const RECORD_BYTES: usize = 96;

/// Enters every checksum, so that records of another format are gaps.
const FORMAT_VERSION: u8 = 2;

/// This format has 8 bytes for the CPU time, of which the last two are zero. It is read as one whose slowest request is unknown.
const FORMAT_VERSION_WITHOUT_SLOWEST: u8 = 1;

const CPU_BITS: u32 = 48;

/// The slowest request is a floating-point number with this many bits of precision, below 5 bits of exponent.
const MANTISSA_BITS: u32 = 11;

const FINE: Tier = Tier { step_s: FINE_STEP_S, records: FINE_RETENTION_S / FINE_STEP_S, first: 0 };
const COARSE: Tier = Tier { step_s: COARSE_STEP_S, records: RETENTION_S / COARSE_STEP_S + 12, first: FINE.records };

/// The size of a file.
pub(crate) const FILE_BYTES: u64 = (FINE.records + COARSE.records) * RECORD_BYTES as u64;

// The minutes of one coarse record are adjacent in the file.
const _: () = assert!(FINE_RETENTION_S.is_multiple_of(COARSE_STEP_S));

/// The subject of a history.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Series {
    Host,
    App(AppId),
}

/// The use during a span of time. Every field is a sum or a maximum, so records of any spans can be added.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Record {
    /// The length of the span.
    pub(crate) millis: u64,
    pub(crate) cpu_us: u64,
    /// Memory use, multiplied by the time for which it lasted.
    pub(crate) memory_kib_ms: u64,
    pub(crate) requests: u64,
    pub(crate) errors: u64,
    pub(crate) durations: [u64; BUCKETS_US.len() + 1],
    pub(crate) slowest_at_least_us: u64,
}

impl Record {
    pub(crate) fn add(&mut self, other: &Record) {
        let sums = [
            (&mut self.millis, other.millis),
            (&mut self.cpu_us, other.cpu_us),
            (&mut self.memory_kib_ms, other.memory_kib_ms),
            (&mut self.requests, other.requests),
            (&mut self.errors, other.errors),
        ];
        for (own, more) in self.durations.iter_mut().zip(other.durations).chain(sums) {
            *own = own.saturating_add(more);
        }
        self.slowest_at_least_us = self.slowest_at_least_us.max(other.slowest_at_least_us);
    }

    pub(crate) fn hold_memory(&mut self, bytes: u64, millis: u64) {
        self.add(&Record { memory_kib_ms: (bytes / 1_024).saturating_mul(millis), ..Record::default() });
    }

    pub(crate) fn count(&mut self, tally: &Tally) {
        self.add(&Record {
            requests: tally.requests(),
            errors: metrics::errors(tally),
            durations: tally.durations,
            slowest_at_least_us: tally.slowest_at_least_us(),
            ..Record::default()
        });
    }

    fn encode(&self, time_s: u64) -> Vec<u8> {
        let short = |number: u64| u32::try_from(number).unwrap_or(u32::MAX).to_le_bytes();
        let mut body = short(time_s / 60).to_vec();
        let cpu_and_slowest = self.cpu_us.min((1 << CPU_BITS) - 1) | (pack(self.slowest_at_least_us) << CPU_BITS);
        body.extend([cpu_and_slowest, self.memory_kib_ms].into_iter().flat_map(u64::to_le_bytes));
        body.extend([self.millis, self.requests, self.errors].into_iter().chain(self.durations).flat_map(short));
        [&checksum(&body, FORMAT_VERSION)[..], &body].concat()
    }

    /// The record and its time in Unix seconds; `None` for one that is damaged or was never written.
    fn decode(bytes: &[u8]) -> Option<(u64, Record)> {
        let (sum, body) = bytes.split_first_chunk::<4>()?;
        let (minute, rest) = body.split_first_chunk::<4>()?;
        let is_intact = |version| *sum == checksum(body, version);
        if *minute == [0; 4] || !(is_intact(FORMAT_VERSION) || is_intact(FORMAT_VERSION_WITHOUT_SLOWEST)) {
            return None;
        }
        let (cpu_and_slowest, rest) = rest.split_first_chunk()?;
        let cpu_and_slowest = u64::from_le_bytes(*cpu_and_slowest);
        let (memory, rest) = rest.split_first_chunk()?;
        let mut numbers = rest.as_chunks().0.iter().map(|bytes| u64::from(u32::from_le_bytes(*bytes)));
        let record = Record {
            cpu_us: cpu_and_slowest % (1 << CPU_BITS),
            slowest_at_least_us: unpack(cpu_and_slowest >> CPU_BITS),
            memory_kib_ms: u64::from_le_bytes(*memory),
            millis: numbers.next()?,
            requests: numbers.next()?,
            errors: numbers.next()?,
            durations: std::array::from_fn(|_| numbers.next().unwrap_or(0)),
        };
        Some((u64::from(u32::from_le_bytes(*minute)) * 60, record))
    }
}

/// A duration in 16 bits, rounded down.
fn pack(micros: u64) -> u64 {
    let micros = micros.min(unpack(u16::MAX.into()));
    let exponent = (u64::BITS - micros.leading_zeros()).saturating_sub(MANTISSA_BITS);
    (u64::from(exponent) << MANTISSA_BITS) | (micros >> exponent)
}

fn unpack(packed: u64) -> u64 {
    (packed % (1 << MANTISSA_BITS)) << (packed >> MANTISSA_BITS)
}

fn checksum(body: &[u8], version: u8) -> [u8; 4] {
    let [sum @ .., _, _, _, _] = stdx::hash(body.iter().copied().chain([version])).to_le_bytes();
    sum
}

/// One circular buffer.
struct Tier {
    step_s: u64,
    records: u64,
    /// The number of records before it in the file.
    first: u64,
}

impl Tier {
    fn offset(&self, time_s: u64) -> u64 {
        (self.first + time_s / self.step_s % self.records) * RECORD_BYTES as u64
    }
}

/// The intact records in a part of a file, each with its time in Unix seconds.
pub(crate) fn records(bytes: &[u8]) -> impl Iterator<Item = (u64, Record)> {
    bytes.as_chunks::<RECORD_BYTES>().0.iter().filter_map(|bytes| Record::decode(bytes))
}

/// The part of a file that [`plan_add`] needs: the ten minutes that share a coarse record with this time.
pub(crate) fn block(time_s: u64) -> Range<u64> {
    let start = FINE.offset(time_s - time_s % COARSE_STEP_S);
    start..start + COARSE_STEP_S / FINE_STEP_S * RECORD_BYTES as u64
}

/// The writes, by offset, that add a record to the minute of `time_s`. The coarse record is computed from its minutes again, which
/// repairs it if its previous write was torn.
pub(crate) fn plan_add(block: &[u8], time_s: u64, record: &Record) -> [(u64, Vec<u8>); 2] {
    let mut fine = *record;
    let mut coarse = *record;
    for (stored_s, stored) in records(block).filter(|(stored_s, _)| stored_s / COARSE_STEP_S == time_s / COARSE_STEP_S)
    {
        coarse.add(&stored);
        if stored_s / FINE_STEP_S == time_s / FINE_STEP_S {
            fine.add(&stored);
        }
    }
    [(FINE, fine), (COARSE, coarse)].map(|(tier, sum)| (tier.offset(time_s), sum.encode(time_s - time_s % tier.step_s)))
}

/// The part of a file that has the records for steps of this length.
pub(crate) fn part_for(step_s: u64) -> Range<u64> {
    let tier = if step_s.is_multiple_of(COARSE_STEP_S) { COARSE } else { FINE };
    tier.first * RECORD_BYTES as u64..(tier.first + tier.records) * RECORD_BYTES as u64
}

/// The points of a series. Averages are over the time that the host recorded, not the time that the app ran on it: the parts of an
/// app that moved between hosts then add up to the whole. The query's step must not be zero.
pub(crate) fn points(query: &HistoryQuery, host: &[(u64, Record)], series: &[(u64, Record)]) -> Vec<MetricsPoint> {
    let by_step = |records: &[(u64, Record)]| {
        let mut sums: BTreeMap<u64, Record> = BTreeMap::new();
        for (time_s, record) in records {
            let step = time_s.checked_sub(query.from_s).map(|offset_s| offset_s / query.step_s);
            if let Some(step) = step.filter(|step| *step < query.steps) {
                sums.entry(step).or_default().add(record);
            }
        }
        sums
    };
    let mut sums = by_step(series);
    for (step, of_host) in by_step(host) {
        let sum = sums.entry(step).or_default();
        sum.millis = sum.millis.max(of_host.millis);
    }
    let point = |(step, sum): (u64, Record)| MetricsPoint {
        time_ms: (query.from_s + step * query.step_s) * 1_000,
        recorded_ms: sum.millis,
        cpu_milli: sum.cpu_us.saturating_add(sum.millis / 2) / sum.millis,
        memory_bytes: (sum.memory_kib_ms / sum.millis).saturating_mul(1_024),
        requests: sum.requests,
        errors: sum.errors,
        durations: sum.durations,
        slowest_at_least_us: sum.slowest_at_least_us,
        ..MetricsPoint::default()
    };
    sums.into_iter().filter(|(_, sum)| sum.millis > 0).map(point).collect()
}

#[cfg(test)]
mod tests {
    use stdx::Rng;

    use super::*;

    #[test]
    fn fuzz_history_record_is_read_whole_or_not_at_all() {
        testkit::sweep("fuzz_history_record_is_read_whole_or_not_at_all", |seed| {
            let mut rng = Rng::new(seed);
            let mut random = || {
                let mut short = || rng.below(1 << 32);
                let record = Record {
                    millis: short(),
                    cpu_us: short() << 16,
                    slowest_at_least_us: unpack(short() >> 16),
                    memory_kib_ms: short() << 32,
                    requests: short(),
                    errors: short(),
                    durations: std::array::from_fn(|_| short()),
                };
                ((1 + rng.below(1 << 31)) * 60, record)
            };
            let [old, new] = [random(), random()];
            let [old_bytes, new_bytes] = [old, new].map(|(time_s, record)| record.encode(time_s));
            assert_eq!((new_bytes.len(), Record::decode(&new_bytes)), (RECORD_BYTES, Some(new)));
            for cut in 0..RECORD_BYTES {
                let torn = [&new_bytes[..cut], &old_bytes[cut..]].concat();
                assert!([None, Some(old), Some(new)].contains(&Record::decode(&torn)), "torn at {cut}");
                let mut flipped = new_bytes.clone();
                flipped[cut] ^= 1 << rng.below(8);
                assert_eq!(Record::decode(&flipped), None, "flipped at {cut}");
                assert_eq!(Record::decode(&new_bytes[..cut]), None, "cut at {cut}");
            }
        });
    }

    #[test]
    fn record_of_the_first_format_is_read() {
        let mut body = 7_u32.to_le_bytes().to_vec();
        body.extend([600_000_000_u64, 9].into_iter().flat_map(u64::to_le_bytes));
        body.extend([60_000_u32, 3, 1].into_iter().chain([2; 15]).flat_map(u32::to_le_bytes));
        let stored = [&checksum(&body, 1)[..], &body].concat();
        let expected = Record {
            millis: 60_000,
            cpu_us: 600_000_000,
            memory_kib_ms: 9,
            requests: 3,
            errors: 1,
            durations: [2; 15],
            slowest_at_least_us: 0,
        };
        assert_eq!(Record::decode(&stored), Some((420, expected)));
    }

    #[test]
    fn stored_slowest_request_is_rounded_down() {
        for micros in [0, 1, 2_047, 2_049, 5_500_000, 86_400_000_000] {
            let stored = unpack(pack(micros));
            assert!(stored <= micros && stored >= micros - micros / 1_000, "{micros} became {stored}");
        }
        assert_eq!(pack(u64::MAX), u64::from(u16::MAX));
    }

    #[test]
    fn app_that_ran_for_part_of_a_step_is_averaged_over_all_of_it() {
        let minute = Record { millis: 60_000, ..Record::default() };
        let host: Vec<_> = [540, 600, 660, 720, 780, 960, 1_080].map(|time_s| (time_s, minute)).into();
        let app = [(660, Record { cpu_us: 60_000_000, memory_kib_ms: 60_000 * 100, requests: 3, ..minute })];
        let query = HistoryQuery { app: None, from_s: 600, step_s: 120, steps: 4 };
        let found = points(&query, &host, &app).into_iter();
        let found: Vec<_> =
            found.map(|one| (one.time_ms, one.recorded_ms, one.cpu_milli, one.memory_bytes, one.requests)).collect();
        assert_eq!(
            found,
            [(600_000, 120_000, 500, 51_200, 3), (720_000, 120_000, 0, 0, 0), (960_000, 60_000, 0, 0, 0)]
        );
    }
}
