//! SIGTERM reaches a worker however it was started, and the job waits for it.

use crate::job::Bench;
use crate::refusals::app;
use crate::root::request;

/// Stops its own job once its handler is set. The handler waits for the end of the command, which used to be the end of the job.
const WORKER: &str = r#"#!/bin/bash
finish() { while [ $$ != "$MAIN" ] && [ -e "/proc/$MAIN" ]; do sleep 0.01; done; echo finished; exit 0; }
trap finish TERM
kill -TERM "$SUPERVISOR"
while :; do sleep 0.05; done
"#;

#[test]
fn root_worker_finishes_under_a_script_and_in_a_pipe() {
    if !testkit::root::granted("root_worker_finishes_under_a_script_and_in_a_pipe") {
        return;
    }
    let bench = Bench::new();
    let files = [
        ("index.html", ""),
        (".profile", "export SUPERVISOR=$PPID MAIN=$$\n"),
        ("work", WORKER),
        ("wrap", "#!/bin/bash\n./work\necho not reached\n"),
    ];
    let built = bench.build(app(&files).path(), &request(&[]));
    // The first process of a namespace cannot die of its own signal, so the launcher runs below one, as in a job.
    let stopped = |line: &str| {
        bench.command(&built, &["bash", "-c", "/usr/local/bin/slipway start -- \"$0\"; echo \"ended $?\"", line]).0
    };
    for (line, code) in [
        ("./work", 0),
        ("./wrap", 143),
        ("setsid ./work & wait", 143),
        // The writer starts only when both filters have theirs.
        (
            "{ until [ -e /tmp/one -a -e /tmp/two ]; do :; done; ./work; } | { : >/tmp/one; cat; } | { : >/tmp/two; cat; }",
            143,
        ),
    ] {
        let output = stopped(line);
        assert!(output.starts_with(&format!("finished\nended {code}\n")), "{line}: {output}");
    }
    assert_eq!(stopped("sleep 600 & exit 7"), "ended 7\n");
    assert_eq!(stopped("sleep 600 & kill -s RTMIN+3 $$"), "ended 128\n");
    for signal in ["HUP", "PWR", "RTMIN+3"] {
        let line =
            format!("trap 'echo caught; exit 0' {signal}; kill -s {signal} $SUPERVISOR; while :; do sleep 0.05; done");
        assert_eq!(stopped(&line), "caught\nended 0\n", "{signal}");
    }
}
