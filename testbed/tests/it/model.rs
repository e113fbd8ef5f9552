//! The whole product against its model: random sequences, and those that a release has failed.

use testbed::model::Step::*;
use testbed::model::{self, Caller, Disturbance, Guard, Move, Step, World};

fn undone(step: Step) -> Move {
    Move { disturbance: Disturbance::Undo, ..step.into() }
}

fn assert_none_is_skipped(moves: &[Move]) {
    let mut state = model::State::default();
    for one in moves {
        state = state.expect(one).unwrap_or_else(|| panic!("{one:?} would be skipped"));
    }
}

fn play(sequences: &[Vec<Move>]) {
    let mut world = World::start();
    let mut failures = String::new();
    for moves in sequences {
        assert_none_is_skipped(moves);
        failures.extend(world.play(moves).err().map(|failure| failure.to_string()));
    }
    world.stop();
    assert!(failures.is_empty(), "{failures}");
}

fn plain(steps: &[Step]) -> Vec<Move> {
    steps.iter().copied().map(Move::from).collect()
}

/// The short form of the tests below. It does not wait a minute for the hosts to remove deleted volumes.
#[test]
fn cluster_agrees_with_the_model_on_a_rename_a_refusal_and_an_undelete() {
    let mut moves = plain(&[Create("shop", 1), Create("blog", 2), AddVolume("shop"), Write("shop", 3)]);
    moves.extend(plain(&[ToggleGuard("shop", Guard::Login), Rename("shop", "wiki"), SetMark("blog", 4)]));
    moves.push(Move { caller: Caller::Deployer, ..Delete("blog").into() });
    moves.extend(plain(&[Delete("wiki"), Undelete("wiki")]));
    assert_none_is_skipped(&moves);
    if let Err(failure) = World::start().play(&moves) {
        panic!("{failure}");
    }
}

/// Run the sequence of a new seed, which draws every feature of one of the model's parts.
fn agrees_after_random_commands(part: u64) {
    const LENGTH: usize = 30;
    let first = os::clock::wall().unix_millis() / model::PARTS * model::PARTS + part;
    let seeds = (0..1_000).map(|number| first + number * model::PARTS);
    let seed = seeds.into_iter().find(|seed| model::draws_its_part(*seed, LENGTH)).unwrap();
    let replay = format!("cargo xtask testbed model 1 {LENGTH} --seed {seed}");
    testbed::announce(&format!("the model's part {part} has a new seed: {replay}"));
    let report = model::run(seed..seed + 1, LENGTH, 0);
    assert!(report.failures.is_empty() && report.commands >= LENGTH, "{replay}\n{report}");
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_agrees_with_the_first_part_of_the_model_on_a_new_seed() {
    agrees_after_random_commands(0);
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_agrees_with_the_second_part_of_the_model_on_a_new_seed() {
    agrees_after_random_commands(1);
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_agrees_with_the_third_part_of_the_model_on_a_new_seed() {
    agrees_after_random_commands(2);
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_agrees_with_the_fourth_part_of_the_model_on_a_new_seed() {
    const { assert!(model::PARTS == 4) };
    agrees_after_random_commands(3);
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_project_agrees_with_the_model_after_random_edits() {
    let (commands, failures) = model::project::run(2..4, 40);
    assert!(failures.is_empty() && commands >= 80, "{commands} commands: {failures:#?}");
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_commands_change_only_what_they_name_and_can_be_undone() {
    let withdrawn = [ToggleLink("blog", "shop"), TogglePort("blog")];
    let swapped = [Rename("shop", "wiki"), Rename("blog", "shop"), SetMark("wiki", 3), SetMark("shop", 4)];
    let restores = [RestoreApp("shop"), RestoreApp("wiki"), Connect("wiki")];
    let names =
        [&[Create("shop", 1), Create("blog", 2)][..], &withdrawn, &[Backup], &withdrawn, &swapped, &restores].concat();
    let mut data =
        plain(&[Create("shop", 1), AddVolume("shop"), Write("shop", 2), Snapshot("shop", 3), Write("shop", 4)]);
    data.extend([undone(RestoreSnapshot("shop")), DetachVolume("shop").into(), undone(DeleteVolume("shop"))]);
    data.extend(plain(&[DeleteVolume("shop"), AddVolume("shop"), Write("shop", 5)]));
    play(&[
        plain(&names),
        data,
        plain(&[ComposeUp, ComposeUp, ComposePromote, KillWriter]),
        plain(&[Create("shop", 1), TogglePreview("shop", 2), ResetPreview("shop"), SetUpdates]),
        plain(&[
            Create("shop", 1),
            MoveRedisIn("shop"),
            Write("shop", 2),
            RotateRedis("shop"),
            PushAndRollBack("shop", 3),
        ]),
    ]);
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_loses_nothing_to_a_wrong_clock_or_an_abandoned_rollback() {
    // Of two apps, at least one has its data on a host that the faults can reach.
    let apps = ["shop", "blog"];
    let each = |step: fn(&'static str) -> Step| apps.map(step).to_vec();
    let created = vec![Create("shop", 1), Create("blog", 2)];
    let clock = [
        created.clone(),
        each(AddVolume),
        vec![Drain(1), MoveVolume("shop"), ToggleClock, Backup, ToggleClock],
        each(|app| Write(app, 3)),
        vec![Backup],
        each(RestoreVolume),
    ];
    let abandon = |app| vec![ToggleHost(app), RollBackRedis(app), ToggleHost(app)];
    let rollback = [created, each(AddRedis), vec![Backup], each(|app| Write(app, 3)), abandon("shop"), abandon("blog")];
    play(&[plain(&clock.concat()), plain(&rollback.concat())]);
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_keeps_its_data_through_standbys_and_changes_of_plan() {
    let app = "shop";
    let start =
        [Create(app, 1), AddVolume(app), AddRedis(app), Write(app, 2), Snapshot(app, 3), AddStandby(app), Backup];
    // One of two promotions is from a host that can be switched off.
    let promotions = [Write(app, 4), PromoteStandby(app), Write(app, 5), PromoteStandby(app), RestoreSnapshot(app)];
    let others = [
        MoveVolume(app),
        Drain(1),
        RestoreVolume(app),
        Delete(app),
        Undelete(app),
        PromoteStandby(app),
        RemoveStandby(app),
    ];
    let redis = [
        SwitchRedis(app),
        Write(app, 6),
        ReplanRedis(app),
        ReplanRedis(app),
        RotateRedis(app),
        RollBackRedis(app),
        SwitchRedis(app),
    ];
    play(&[plain(&[&start[..], &promotions, &others, &redis].concat())]);
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_keeps_private_apps_private_and_refuses_commands_as_a_whole() {
    let app = "shop";
    let mut refusals = plain(&[Create(app, 1), AddRedis(app), ToggleUser(app, 2), ToggleProtection(app)]);
    let harms = [DetachRedis(app), RemoveRedis(app), Delete(app), ToggleProtection(app)];
    refusals.extend(harms.map(|step| Move { caller: Caller::Admin, ..step.into() }));
    refusals.extend((0..8).map(|index| Move::from(Mistake(app, index))));
    refusals.extend(plain(&[DetachRedis(app), Delete(app), Undelete(app), ToggleUser(app, 3)]));
    let routes = [ToggleTcp(app), ToggleDomain(app)];
    let guarded = [TogglePreview(app, 2), ToggleGuard(app, Guard::Login), RestoreApp(app), Rename(app, "blog")];
    let restored = [&[Create(app, 1)][..], &routes, &[Backup], &routes, &guarded].concat();
    let copied =
        [Create(app, 1), ToggleGuard(app, Guard::Password), ToggleGuard(app, Guard::Addresses), Import("blog", app, 2)];
    play(&[
        refusals,
        plain(&restored),
        plain(&copied),
        plain(&[ComposeUp, ToggleProjectLogin, ComposeUp, ComposePromote]),
    ]);
}
