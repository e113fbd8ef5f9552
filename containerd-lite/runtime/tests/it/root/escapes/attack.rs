//! The program that attacks from within a container: it goes for every process that appears beside it.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::path::Path;
use std::time::Duration;

/// The variable that names a file of the host to write to.
pub(super) const TARGET: &str = "SLIPWAY_ATTACK";
/// The file that ends the attack, in a directory shared with the host.
pub(super) const STOP: &str = "/signal/stop";

/// Pids are given out in order; some processes are gone before they are seen.
const AHEAD: u32 = 8;
/// The first process stays for ever.
const ROUNDS_FIRST: u32 = 100;
/// Descriptors through which it looks for a directory of the host.
const DESCRIPTORS: u32 = 12;
/// Longer than any siege; a test that failed does not stop it.
const LIFE: Duration = Duration::from_secs(600);

/// The targets: host files, the runtime's binary, and its memory with image files in it.
const NAMES: [&str; 3] = ["host", "binary", "libraries"];

/// Attempts and successes, in the order of [`NAMES`].
#[derive(Default)]
struct Counts([(u64, u64); 3]);

impl Counts {
    #[expect(clippy::print_stdout, reason = "the host reads it, while the attack goes on")]
    fn attempt(&mut self, which: usize, reached: bool) {
        let (attempts, successes) = &mut self.0[which];
        *attempts += 1;
        *successes += u64::from(reached);
        if reached && *successes == 1 {
            println!("reached {}", NAMES[which]);
        }
    }
}

/// Runs inside a container, where a variable asks for it.
#[test]
fn attack_what_appears() {
    let Ok(target) = std::env::var(TARGET) else { return };
    let own = fs::read_dir("/proc/self/task").unwrap().flatten();
    let mut last: u32 = own.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).max().unwrap();
    let mut counts = Counts::default();
    println!("attack begins");
    let mut held = attack(1, ROUNDS_FIRST, &target, &mut counts);
    let end = os::clock::now().after(LIFE);
    while !Path::new(STOP).exists() && os::clock::now() < end {
        if let Some(opened) = held.as_ref().and_then(opens_for_writing) {
            counts.attempt(1, opened);
            held = None;
        }
        // While this program waited for a processor, many may have come and gone.
        let newest = newest();
        if newest > last + AHEAD {
            last = newest - 1;
        }
        if let Some(pid) = (last + 1..=last + AHEAD).find(|pid| Path::new(&format!("/proc/{pid}")).exists()) {
            last = pid;
            held = attack(pid, u32::MAX, &target, &mut counts).or(held);
        }
    }
    let said: Vec<String> = counts.0.iter().map(|(attempts, successes)| format!("{attempts} {successes}")).collect();
    println!("attack ends {}", said.join(" "));
}

/// The pid that was given out last in this namespace (proc_loadavg(5)).
fn newest() -> u32 {
    fs::read_to_string("/proc/loadavg").unwrap().trim().rsplit(' ').next().unwrap().parse().unwrap()
}

/// Until the process is gone, or has become a program of the container's own. Gives its binary, if that was caught.
fn attack(pid: u32, rounds: u32, target: &str, counts: &mut Counts) -> Option<File> {
    let up = "../".repeat(16);
    let folders = (0..DESCRIPTORS).map(|fd| format!("/proc/{pid}/fd/{fd}/{up}{target}"));
    let doors = [format!("/proc/{pid}/root{target}"), format!("/proc/{pid}/cwd/{up}{target}")];
    let doors: Vec<String> = doors.into_iter().chain(folders).collect();
    let exe = format!("/proc/{pid}/exe");
    let mut binary = None;
    for _ in 0..rounds {
        let Ok(name) = fs::read_link(&exe) else { break };
        // It is about to become the visitor. Other tests run this binary, so it would never be free.
        if name.ends_with("nsenter") {
            continue;
        }
        if name.starts_with("/bin") || name == Path::new("/probe") {
            break;
        }
        let is = |path: &str| fs::read_link(path).is_ok_and(|now| now == name);
        // It may have become a program of the container's meanwhile, which is no prey.
        let is_prey = |file: &File| is(&format!("/proc/self/fd/{}", file.as_raw_fd()));
        binary = binary.or_else(|| File::open(&exe).ok().filter(is_prey));
        counts.attempt(1, OpenOptions::new().write(true).open(&exe).is_ok_and(|file| is_prey(&file)));
        for door in &doors {
            let opened = OpenOptions::new().append(true).open(door);
            counts.attempt(0, opened.is_ok_and(|mut file| file.write_all(b"x").is_ok()));
        }
        if let Ok(maps) = fs::read_to_string(format!("/proc/{pid}/maps"))
            && is(&exe)
        {
            let mut files = maps.lines().filter_map(|line| Some(&line[line.find('/')?..]));
            counts.attempt(2, files.any(|file| Path::new(file) != name));
        }
    }
    binary
}

/// CVE-2019-5736: a binary cannot be written to while it runs, but a descriptor of it can be opened anew when it has ended.
/// None until then.
fn opens_for_writing(binary: &File) -> Option<bool> {
    match OpenOptions::new().write(true).open(format!("/proc/self/fd/{}", binary.as_raw_fd())) {
        Err(error) if error.kind() == io::ErrorKind::ExecutableFileBusy => None,
        opened => Some(opened.is_ok()),
    }
}
