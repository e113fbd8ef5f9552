use alloc::string::ToString as _;

use stdx::Rng;

use super::*;
use crate::archive::{Piece, expired};

const MINUTE: u64 = 60_000;

/// A datastore that writes to a shared archive, in a version with histories or without.
#[derive(Clone, Debug)]
struct Writer {
    folder: u64,
    origin: Option<Origin>,
    epochs: Vec<u64>,
    has_histories: bool,
}

#[derive(Default)]
struct World {
    now: u64,
    objects: BTreeMap<String, u64>,
}

impl World {
    fn lineage(&self) -> Lineage {
        Lineage::of(self.objects.clone())
    }

    fn put(&mut self, writer: &Writer, name: &str) {
        self.now += 2_000;
        self.objects.insert(format!("{}{name}", folder(writer.folder)), self.now);
    }

    fn write(&mut self, writer: &Writer) {
        let epoch = *writer.epochs.last().unwrap();
        if writer.has_histories {
            self.put(writer, &mark(writer.folder, writer.origin, epoch));
        }
        self.put(writer, &Piece { epoch, file: "0".repeat(24), bytes: 0..self.now }.to_string());
        self.put(writer, &Backup { epoch, begun_ms: self.now, ended_ms: self.now, segment: 0, bytes: 1 }.to_string());
    }

    fn start(&mut self, has_histories: bool, from: Option<&Writer>) -> Writer {
        self.now += 10 * MINUTE;
        let folder = if has_histories && from.is_some() { self.now } else { 0 };
        let origin = from
            .map(|from| Origin { history: if from.folder > 0 { from.folder } else { from.epochs[0] }, chosen: true });
        let writer = Writer { folder, origin, epochs: [self.now].into(), has_histories };
        self.write(&writer);
        writer
    }

    fn restore_in_place(&mut self, writer: &mut Writer) {
        self.now += 10 * MINUTE;
        let epoch = self.now;
        self.write(writer);
        writer.epochs.push(epoch);
        self.write(writer);
    }
}

#[test]
fn drill_of_an_old_version_is_another_history() {
    let mut world = World::default();
    let mut production = world.start(false, None);
    let drill = world.start(false, Some(&production));
    assert_eq!(world.lineage().choose(None), Err(Undecided::Ambiguous));
    world.write(&production);
    let before = world.now;
    world.restore_in_place(&mut production);
    let lineage = world.lineage();
    let own = lineage.own(0, production.epochs[1]).unwrap();
    assert_eq!(Vec::from_iter(own.epochs.iter().copied()), production.epochs);
    assert_eq!(lineage.backup(own, Some(before)).unwrap().1.epoch, production.epochs[0]);
    assert_eq!(lineage.choose(Some(Origin { history: 0, chosen: false })), Err(Undecided::Ambiguous));
    assert_eq!(lineage.choose(Some(Origin { history: drill.epochs[0], chosen: true })).unwrap().epochs.len(), 1);
    assert_eq!(lineage.choose(Some(Origin { history: 5, chosen: true })), Err(Undecided::Missing));
}

#[test]
fn named_history_is_taken_unless_its_copy_has_newer_data() {
    let mut world = World::default();
    assert_eq!(world.lineage().choose(None), Err(Undecided::Missing));
    let production = world.start(true, None);
    let before = world.now;
    let copy = world.start(true, Some(&production));
    let named = Some(Origin { history: 0, chosen: false });
    assert_eq!(world.lineage().choose(named), Err(Undecided::Ambiguous));
    world.write(&production);
    let lineage = world.lineage();
    assert_eq!(lineage.choose(named).unwrap().folder, 0);
    assert_eq!(lineage.choose(None), Err(Undecided::Ambiguous));
    let own = lineage.own(copy.folder, copy.epochs[0]).unwrap();
    assert_eq!(lineage.backup(own, Some(before)).unwrap().0.folder, 0);
    assert_eq!(lineage.backup(own, Some(copy.epochs[0] + 1)), None);
    assert_eq!(lineage.backup(own, None).unwrap().0.folder, copy.folder);
}

#[test]
fn archive_without_times_has_one_history_at_the_top() {
    let mut world = World::default();
    let mut writer = world.start(false, None);
    world.restore_in_place(&mut writer);
    let lineage = Lineage::of(world.objects.into_keys().map(|name| (name, 0)));
    assert_eq!(lineage.own(0, u64::MAX).unwrap().epochs.len(), 2);
}

#[test]
fn no_datastore_restores_or_expires_the_objects_of_another() {
    for seed in 0..300 {
        let mut rng = Rng::new(seed);
        let mut world = World::default();
        let mut writers = Vec::from([world.start(seed % 2 == 0, None)]);
        for _ in 0..14 {
            let at = usize::try_from(rng.below(writers.len() as u64)).unwrap();
            world.now += MINUTE;
            match rng.below(5) {
                0 => writers
                    .push(world.start(writers[at].has_histories || rng.below(2) == 0, Some(&writers[at].clone()))),
                1 => world.restore_in_place(&mut writers[at]),
                // Of the datastores that write at the top, only production is upgraded.
                2 => writers[0].has_histories = true,
                _ => world.write(&writers[at]),
            }
            let lineage = world.lineage();
            for writer in &writers {
                let own = lineage.own(writer.folder, *writer.epochs.last().unwrap()).unwrap();
                assert_eq!(Vec::from_iter(own.epochs.iter().copied()), writer.epochs, "seed {seed}");
                assert_eq!(lineage.backup(own, None).unwrap().1.epoch, *writer.epochs.last().unwrap(), "seed {seed}");
                for name in expired(&own.names, world.now) {
                    assert!(writer.epochs.contains(&epoch_of(&name).unwrap()), "seed {seed}: {name}");
                    assert!(is_within(writer.folder, &(folder(own.folder) + &name)));
                }
            }
        }
    }
}

#[test]
fn any_names_can_be_sorted() {
    let mut rng = Rng::new(1);
    let words = [
        "histories/",
        "1/",
        "2/",
        "0/",
        "parent/",
        "1",
        "2",
        "epochs/",
        "backups/",
        "1-2-3-4-5",
        "-",
        "18446744073709551615",
    ];
    for _ in 0..3_000 {
        let mut word = || words[usize::try_from(rng.below(words.len() as u64)).unwrap()];
        let lineage = Lineage::of((0..12).map(|at| (String::from_iter((0..=at % 4).map(|_| word())), at)));
        for history in &lineage.0 {
            assert!(lineage.ancestry(history).len() <= lineage.0.len());
            let _ = lineage.choose(Some(Origin { history: history.id(), chosen: false }));
        }
    }
}
