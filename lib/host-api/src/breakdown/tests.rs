use stdx::Rng;

use super::*;

fn request(status: u16, duration_ms: u64) -> LoggedRequest {
    LoggedRequest { time_ms: 1, status, duration_us: Some(duration_ms * 1_000), weight_milli: ONE_REQUEST }
}

#[test]
fn slow_path_ranks_first_among_fifty_on_three_hosts() {
    let mut rng = Rng::new(1);
    let mut merged = Table::default();
    for _ in 0..3 {
        let mut table = Table::default();
        for turn in 0..5_000 {
            let path = turn % 50;
            let duration_ms = if path == 31 { 800 + rng.below(100) } else { 1 + rng.below(20) };
            table.count(format!("/page-{path}"), &request(200, duration_ms));
        }
        merged.merge(serde_json::from_slice(&serde_json::to_vec(&table).unwrap()).unwrap());
    }
    let breakdown = merged.rank(10);
    let first = &breakdown.groups[0];
    assert_eq!((first.name.as_str(), first.requests), ("/page-31", 300));
    assert!((600..650).contains(&first.time_permille), "{first:?}");
    assert!(first.latency_p50_us.unwrap().abs_diff(850_000) < 40_000, "{first:?}");
    assert_eq!((breakdown.groups.len(), breakdown.other.unwrap().requests), (10, 12_000));
    assert_eq!((breakdown.total.requests, breakdown.total.time_permille, breakdown.sampled), (15_000, 1_000, false));
}

#[test]
fn pages_with_names_are_one_group_apart_from_a_slow_one() {
    let mut table = Table::default();
    (0..100).for_each(|page| table.count(format!("/posts/title-{page}"), &request(200, 100)));
    (0..50).for_each(|handler| table.count(format!("/api/verb-{handler}"), &request(200, 100)));
    table.count("/posts/search".to_owned(), &request(200, 2_000));
    let groups = Vec::from_iter(table.rank(3).groups.into_iter().map(|group| (group.name, group.requests)));
    assert_eq!(groups, [("/posts/*".into(), 100), ("/posts/search".into(), 1), ("/api/verb-0".into(), 1)]);
}

#[test]
fn million_paths_use_bounded_memory_and_hide_no_busy_one() {
    let mut table = Table::default();
    for turn in 0..1_000_000 {
        table.count(format!("/scan-{turn}"), &request(404, 50));
        // It appears late, and each of its requests is faster than any other.
        if turn >= 500_000 && turn % 20 == 0 {
            table.count("/busy".to_owned(), &request(200, 10));
        }
        assert!(table.groups.len() < 2 * GROUPS_MAX);
    }
    assert!(serde_json::to_vec(&table).unwrap().len() < 200_000);
    let breakdown = table.rank(20);
    assert_eq!(breakdown.groups[0].name, "/busy");
    assert!(breakdown.groups[0].requests > 24_000, "{:?}", breakdown.groups[0]);
    assert_eq!((breakdown.total.requests, breakdown.total.client_errors), (1_025_000, 1_000_000));
}

#[test]
fn sampled_lines_are_scaled_up_and_failures_are_not() {
    let mut table = Table::default();
    for _ in 0..30 {
        table.count("/".to_owned(), &LoggedRequest { weight_milli: 3_333, ..request(200, 10) });
    }
    for _ in 0..40 {
        table.count("/".to_owned(), &request(500, 1_000));
    }
    let RequestBreakdown { total, sampled, .. } = table.rank(1);
    assert_eq!((total.requests, total.errors, sampled), (140, 40, true));
    assert!(total.latency_p50_us < Some(11_000) && total.time_us.abs_diff(41_000_000) < 1_000, "{total:?}");
}

#[test]
fn percentile_is_near_the_exact_one_and_never_above_the_slowest_request() {
    testkit::sweep("breakdown_percentiles", |seed| {
        let mut rng = Rng::new(seed);
        let scale = 1 << rng.below(30);
        let mut durations = Vec::from_iter((0..=rng.below(200)).map(|_| rng.below(scale)));
        let mut sums = Sums::default();
        for micros in &durations {
            sums.count(&LoggedRequest { duration_us: Some(*micros), ..request(200, 0) });
        }
        durations.sort_unstable();
        for percent in [50, 95, 99] {
            let exact = durations[(durations.len() * percent).div_ceil(100) - 1];
            let estimate = sums.percentile_us(percent as u128).unwrap();
            assert!(
                estimate <= *durations.last().unwrap() && estimate.abs_diff(exact) <= exact / 32,
                "{estimate} {exact}"
            );
        }
    });
}

#[test]
fn open_connection_counts_without_time() {
    let mut table = Table::default();
    table.count("/socket".to_owned(), &LoggedRequest { duration_us: None, ..request(101, 0) });
    let expected = RequestGroup { name: "/socket".to_owned(), requests: 1, ..RequestGroup::default() };
    assert_eq!(table.rank(5).groups, [expected]);
}
