use std::os::unix::net::UnixStream;

use stdx::Rng;

use super::super::tests::{change, listing};
use super::super::{Roots, Sender};
use super::*;

const EPOCH: u64 = 3;

/// Connect a source to the journal, and end the connection when `send` has returned.
fn connected(journal: &Journal, epoch: u64, send: impl FnOnce(Sender)) {
    let (near, far) = UnixStream::pair().unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| journal.receive(Wire::new(far, Vec::new())?, epoch, &"h2".parse().unwrap()));
        send(Sender::open(Wire::new(near, Vec::new()).unwrap(), 0, &mut |_| true).unwrap());
    });
}

fn pass(sender: &mut Sender, from: &Path, progress: &mut dyn FnMut(u64) -> bool) -> bool {
    sender.ahead((from, &Roots::from([(c"data".to_owned(), c"data".to_owned())])), 0, progress).is_ok()
}

/// Leave what a power cut leaves after the commit of the received passes: the oldest of them half applied.
fn commit_and_crash(journal: &Journal, rng: &mut Rng) {
    let files = fs::read_dir(journal.dir.join("journal")).unwrap();
    let mut numbers =
        Vec::from_iter(files.map(|entry| entry.unwrap().file_name().to_str().unwrap().parse::<u64>().unwrap()));
    numbers.sort_unstable();
    let Some(last_pass) = numbers.last().copied() else { return };
    journal.write_cut(Cut { epoch: EPOCH, last_pass, is_installed: false }, os::clock::wall()).unwrap();
    let whole = fs::read(journal.pass_file(numbers[0])).unwrap();
    // The power may fail again during the recovery.
    for _ in 0..2 {
        fs::write(journal.pass_file(numbers[0]), &whole[..rng.index(whole.len())]).unwrap();
        let _ = journal.replay(numbers[0], &mut Copy::open(&journal.copy_dir()).unwrap());
    }
    fs::write(journal.pass_file(numbers[0]), whole).unwrap();
}

#[test]
fn fuzz_copy_is_the_last_committed_state_wherever_the_transfer_ends() {
    for seed in 0..12 {
        let mut rng = Rng::new(seed);
        let dir = testkit::TempDir::new("journal");
        let [from, top, outside] = ["from", "from/data", "outside"].map(|name| dir.path().join(name));
        [&top, &outside].iter().for_each(|path| fs::create_dir_all(path).unwrap());
        let journal = Journal::at(dir.path().join("standby"));
        journal.create().unwrap();
        let mut committed = listing(&top);
        for round in 0..6 {
            let end = if round == 0 { 0 } else { rng.below(4) };
            connected(&journal, EPOCH, |mut sender| {
                for _ in 0..2 {
                    (0..15).for_each(|_| change(&top, &outside, &mut rng));
                    if !pass(&mut sender, &from, &mut |_| end != 1 || rng.chance(9, 10)) {
                        return assert_eq!(end, 1, "seed {seed}");
                    }
                }
                if end == 0 { sender.commit(Duration::ZERO) } else { sender.check() }.unwrap();
            });
            if end == 2 {
                commit_and_crash(&journal, &mut rng);
            }
            if end % 2 == 0 {
                committed = listing(&top);
            }
            journal.recover(journal.cut().unwrap(), &mut Copy::open(&journal.copy_dir()).unwrap()).unwrap();
            assert_eq!(listing(&journal.copy_dir().join("data")), committed, "seed {seed}, round {round}, end {end}");
        }
        assert!(!journal.seal(EPOCH + 1).unwrap() && journal.seal(EPOCH).unwrap());
    }
}

#[test]
fn copy_has_no_state_before_the_first_commit_of_its_epoch() {
    let dir = testkit::TempDir::new("journal");
    fs::create_dir_all(dir.path().join("data")).unwrap();
    let journal = Journal::at(dir.path().join("standby"));
    journal.create().unwrap();
    for (epoch, commits, expected) in [(1, false, None), (1, true, Some(1)), (1, false, Some(1)), (2, false, None)] {
        connected(&journal, epoch, |mut sender| {
            assert!(pass(&mut sender, dir.path(), &mut |_| true));
            if commits { sender.commit(Duration::ZERO) } else { sender.check() }.unwrap();
        });
        assert_eq!(journal.state().map(|(epoch, _)| epoch), expected);
    }
}

#[test]
fn copy_that_loses_its_directory_has_no_state_until_it_is_sent_again() {
    let dir = testkit::TempDir::new("journal");
    let [from, top] = ["from", "from/data"].map(|name| dir.path().join(name));
    fs::create_dir_all(&top).and_then(|()| fs::write(top.join("file"), "text")).unwrap();
    let journal = Journal::at(dir.path().join("standby"));
    journal.create().unwrap();
    let round = |sender: &mut Sender| pass(sender, &from, &mut |_| true) && sender.commit(Duration::ZERO).is_ok();
    connected(&journal, EPOCH, |mut sender| {
        assert!(round(&mut sender));
        fs::remove_dir_all(journal.copy_dir().join("data")).unwrap();
        assert!(!round(&mut sender) && journal.state().is_none());
    });
    connected(&journal, EPOCH, |mut sender| assert!(round(&mut sender)));
    assert_eq!(listing(&journal.copy_dir().join("data")), listing(&top));
}
