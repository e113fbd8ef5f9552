use core::time::Duration;

use super::{Tally, percentile_us};

fn tally(millis: impl IntoIterator<Item = u64>) -> Tally {
    let mut tally = Tally::default();
    for millis in millis {
        tally.count(200, Some(Duration::from_millis(millis)), (0, 0));
    }
    tally
}

#[test]
fn percentile_is_never_above_the_slowest_request() {
    let millis = [0, 1, 3, 11, 101, 260, 999, 1_001, 5_000, 5_500, 29_000, 31_000, 600_000];
    for (index, slowest) in millis.into_iter().enumerate() {
        for other in &millis[..=index] {
            for count in [0, 1, 20, 500] {
                let tally = tally(core::iter::repeat_n(*other, count).chain([slowest]));
                for percent in [50, 95, 99, 100] {
                    assert!(tally.percentile_us(percent).unwrap() <= slowest * 1_000, "p{percent} of {tally:?}");
                }
            }
        }
    }
}

#[test]
fn percentile_in_a_wide_bucket_is_near_its_requests() {
    assert_eq!(tally([3; 90].into_iter().chain([5_500; 10])).percentile_us(99), Some(5_500_000));
    assert_eq!(tally([60_000]).percentile_us(50), Some(60_000_000));
    assert_eq!(tally([]).percentile_us(50), None);
}

#[test]
fn slow_request_of_an_earlier_period_raises_no_percentile() {
    let mut period = tally([29_000, 5_500]);
    period.subtract(&tally([29_000]));
    assert_eq!(period.percentile_us(99), Some(5_500_000));
}

#[test]
fn histogram_without_sums_is_limited_to_the_start_of_its_highest_bucket() {
    assert_eq!(percentile_us(&tally([5_500]).durations, 0, 99), Some(5_000_000));
}
