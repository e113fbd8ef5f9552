use testkit::TempDir;

use super::*;

const DAY_S: u64 = 86_400;

/// A time in the past, so that no file counts as idle.
const START_S: u64 = 19_000 * DAY_S;

fn app(name: &str) -> Series {
    Series::App(name.parse().unwrap())
}

fn serve(history: &mut History, time_s: u64, name: &str, requests: u64) {
    let record = Record { millis: 60_000, requests, ..Record::default() };
    history.add(time_s, [(Series::Host, record), (app(name), record)].into());
}

fn requests(history: &History, from_s: u64, step_s: u64, steps: u64) -> Vec<u64> {
    let query = HistoryQuery { app: "blog".parse().ok(), from_s, step_s, steps };
    history.points(&query).unwrap().iter().map(|point| point.requests).collect()
}

fn names(history: &History) -> Vec<String> {
    let mut names: Vec<_> = fs::read_dir(&history.dir).unwrap().map(|file| file.unwrap().file_name()).collect();
    names.sort();
    names.into_iter().map(|name| name.into_string().unwrap()).collect()
}

#[test]
fn seven_days_stay_readable_in_a_file_that_does_not_grow() {
    let dir = TempDir::new("history");
    let mut history = History::new(dir.path().join("metrics"));
    for minute in 0..8 * 1_440 {
        serve(&mut history, START_S + minute * 60, "blog", 1 + minute / 1_440);
    }
    assert_eq!(requests(&history, START_S + DAY_S, DAY_S, 7), [2, 3, 4, 5, 6, 7, 8].map(|each| each * 1_440));
    assert_eq!(requests(&history, START_S + 7 * DAY_S, 60, 1_440), [8; 1_440]);
    assert_eq!(requests(&history, START_S, 600, 100), [0; 0], "overwritten records are gaps");
    assert_eq!(fs::metadata(history.path(&app("blog"))).unwrap().len(), 241_920);
}

#[test]
fn restart_continues_its_minute_and_damage_costs_only_the_damaged_records() {
    let dir = TempDir::new("history");
    let open = || History::new(dir.path().join("metrics"));
    let mut history = open();
    for (offset_s, count) in [(0, 1), (60, 2), (120, 4)] {
        serve(&mut history, START_S + offset_s, "blog", count);
    }
    history.flush();
    let mut history = open();
    serve(&mut history, START_S + 150, "blog", 8);
    assert_eq!(requests(&history, START_S, 60, 10), [1, 2, 12]);
    history.flush();
    assert_eq!((requests(&history, START_S, 60, 10), requests(&history, START_S, 600, 1)), (vec![1, 2, 12], vec![15]));

    // Both writes of the second minute are torn.
    let file = File::options().write(true).open(history.path(&app("blog"))).unwrap();
    for (offset, bytes) in format::plan_add(&[], START_S + 60, &Record { requests: 99, ..Record::default() }) {
        file.write_all_at(&bytes[..20], offset).unwrap();
    }
    assert_eq!((requests(&history, START_S, 60, 10), requests(&history, START_S, 600, 1)), (vec![1, 0, 12], vec![0]));
    serve(&mut history, START_S + 180, "blog", 16);
    history.flush();
    assert_eq!(requests(&history, START_S, 600, 1), [29], "the sum is made again");

    file.set_len(7).unwrap();
    serve(&mut history, START_S + 240, "blog", 32);
    history.flush();
    assert_eq!(requests(&history, START_S, 60, 10), [0, 0, 0, 0, 32]);
}

#[test]
fn files_are_bounded_in_number_and_expire() {
    let dir = TempDir::new("history");
    let mut history = History { files_max: 3, ..History::new(dir.path().join("metrics")) };
    let now_s = os::clock::wall().unix_millis() / 1_000;
    let mut serve_at = |time_s, name| {
        serve(&mut history, time_s, name, 1);
        history.flush();
        (names(&history), history.is_failing)
    };
    serve_at(now_s, "a");
    serve_at(now_s, "b");
    let (files, is_failing) = serve_at(now_s, "c");
    assert!(files == ["app-a", "app-b", "host"] && is_failing, "{files:?}");
    let touch = |name: &str, time_s: u64| {
        let time = std::time::UNIX_EPOCH + std::time::Duration::from_secs(time_s);
        File::open(dir.path().join("metrics").join(name)).unwrap().set_modified(time).unwrap();
    };
    touch("app-b", now_s - 2 * IDLE_S);
    let (files, is_failing) = serve_at(now_s, "c");
    assert!(files == ["app-a", "app-c", "host"] && !is_failing, "{files:?}");
    touch("app-a", now_s - RETENTION_S);
    assert_eq!(serve_at(now_s + 2 * IDLE_S, "c").0, ["app-c", "host"]);
}

#[test]
fn unwritable_directory_leaves_a_gap_and_is_retried() {
    let dir = TempDir::new("history");
    let mut history = History::new(dir.path().join("metrics"));
    fs::write(&history.dir, "").unwrap();
    serve(&mut history, START_S, "blog", 1);
    serve(&mut history, START_S + 60, "blog", 2);
    assert!(history.is_failing);
    fs::remove_file(&history.dir).unwrap();
    serve(&mut history, START_S + 120, "blog", 4);
    assert_eq!((requests(&history, START_S, 60, 10), history.is_failing), (vec![2, 4], false));
}
