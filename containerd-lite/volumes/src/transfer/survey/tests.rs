use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::Duration;

use stdx::Rng;

use super::super::compare::tests::with_standby;
use super::super::tests::{change, listing};
use super::super::{Sender, Walked};
use super::*;
use crate::limits::{SETTLING_NS, STANDBY_LARGE_BYTES};
use crate::snapshots::Frozen;

const LONG: Duration = Duration::from_hours(1);

struct Nobody;

impl Frozen for Nobody {
    fn holds(&self) -> bool {
        true
    }
}

fn roots() -> Roots {
    Roots::from([(c"data".to_owned(), c"data".to_owned())])
}

/// Run a pass that trusts the times of all changes so far. Returns its `settled`.
fn ahead(sender: &mut Sender, from: &Path) -> i64 {
    let before = mirror::settled(from).unwrap();
    let later = testkit::wait_until("a tick", LONG, || mirror::settled(from).ok().filter(|now| *now > before));
    sender.ahead((from, &roots()), later + SETTLING_NS, &mut |_| true).unwrap().settled
}

fn cut(sender: &mut Sender, from: &Path, settled: i64, pause: Duration) -> Walked {
    let walked = sender.cut((from, &roots()), settled, (Box::new(Nobody), pause), &mut |_| true).unwrap();
    sender.commit(Duration::ZERO).unwrap();
    walked
}

#[test]
fn fuzz_cut_sends_every_change_since_the_pass_ahead() {
    for seed in 0..12 {
        with_standby(|sender, from, copy| {
            let mut rng = Rng::new(seed);
            let [top, outside] = ["data", "outside"].map(|name| from.join(name));
            for round in 0..12 {
                (0..rng.below(20)).for_each(|_| change(&top, &outside, &mut rng));
                let settled = ahead(sender, from);
                (0..rng.below(8)).for_each(|_| change(&top, &outside, &mut rng));
                let pause = if rng.chance(1, 5) { Duration::ZERO } else { LONG };
                assert_eq!(cut(sender, from, settled, pause).is_cut, pause == LONG);
                assert_eq!(listing(copy), listing(&top), "seed {seed}, round {round}");
            }
        });
    }
}

#[test]
fn cut_visits_only_directories_and_changed_files() {
    with_standby(|sender, from, copy| {
        let top = from.join("data");
        fs::create_dir(top.join("dir")).unwrap();
        (0..100).for_each(|number| fs::write(top.join(format!("dir/{number}")), "old").unwrap());
        let settled = ahead(sender, from);
        fs::write(top.join("dir/7"), "new").unwrap();
        assert_eq!(cut(sender, from, settled, LONG).entries, 3);
        assert_eq!(listing(copy), listing(&top));
    });
}

#[test]
fn large_file_that_has_just_changed_is_read_before_the_cut() {
    with_standby(|sender, from, copy| {
        let file = fs::File::create(from.join("data/large")).unwrap();
        file.write_all_at(b"end", STANDBY_LARGE_BYTES).unwrap();
        for may_wait in [false, true] {
            let settled = mirror::settled(from).unwrap();
            file.write_all_at(&[1 + u8::from(may_wait)], 0).unwrap();
            sender.patience = if may_wait { LONG } else { Duration::ZERO };
            let settled = sender.ahead((from, &roots()), settled, &mut |_| true).unwrap().settled;
            assert_eq!(cut(sender, from, settled, LONG).largest.is_none(), may_wait);
            assert_eq!(fs::read(copy.join("large")).unwrap()[0], 1 + u8::from(may_wait));
        }
    });
}
