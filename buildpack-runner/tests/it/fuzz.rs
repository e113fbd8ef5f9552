//! Fuzzing of the parsers of app files and buildpack output: they never panic, are bounded, and round-trip.

use buildpack_runner::core::ignore::{Ignore, Kind};
use buildpack_runner::core::line;
use buildpack_runner::core::site::{Config, Site};
use buildpack_runner::core::{procfile, reference, release};
use stdx::Rng;

const SEEDS: [&str; 12] = [
    "web: gunicorn app:app --bind :$PORT\nworker: python w.py\n",
    "# c\r\n\u{feff}a:b\nweb-2:\tx\u{0}y: z\n",
    "---\nconfig_vars:\n  A: 'b''c'\ndefault_process_types:\n\tweb: \"x\\\"y\"\n",
    "*.psd\n/a/**/b/\n!c\n?*?*?\n**\n",
    "https://git.test/pack#v1\n../x\n./a//./b\nheroku/python\n",
    "\u{1b}[1m-----> Step...\u{1b}[0\n       Cache hit: x\n",
    "export A=\"b\\n${A:-é}\" # c\nB='it'\\''s'\nC=#${A}$\n",
    "/ü/:a/* /b/:splat/:a?c=\"$d\\#e 302!\n/%c3%bc/ /x;} 200\n/*\n  Link: \"};$a\\\n! B\n",
    r#"{"env": {"A": {"value": 1}}, "formation": [{"process": "web"}], "headers": {"/*": {"A": "\"\\"}}, "routes": {"/**": "$a"}}"#,
    "2026-03-01 14:30:00,5 UTC+02:00",
    "CRON_TZ=Europe/Berlin @daily",
    "1h 0.5min-----END A----------BEGIN B-----é",
];

fn mutate(rng: &mut Rng, seed: &str) -> Vec<u8> {
    let mut bytes = seed.as_bytes().to_vec();
    for _ in 0..=rng.below(8) {
        let at = rng.index(bytes.len() + 1);
        match rng.below(4) {
            0 if at < bytes.len() => drop(bytes.remove(at)),
            1 if at < bytes.len() => bytes[at] = rng.below(256).to_le_bytes()[0],
            2 => bytes.truncate(at.max(1)),
            _ => bytes.insert(at, b":\n#/*! \t"[rng.index(8)]),
        }
    }
    bytes
}

fn each(name: &str, mut check: impl FnMut(&str, &[u8]) -> Result<(), String>) {
    testkit::sweep(name, |seed| {
        let mut rng = Rng::new(seed);
        for text in SEEDS {
            let bytes = mutate(&mut rng, text);
            check(&String::from_utf8_lossy(&bytes), &bytes)?;
        }
        Ok::<(), String>(())
    });
}

#[test]
fn fuzz_procfile() {
    each("fuzz_procfile", |text, _| {
        let Ok(types) = procfile::parse(text) else { return Ok(()) };
        let printed: String = types.iter().map(|(name, command)| format!("{name}: {command}\n")).collect();
        if procfile::parse(&printed) == Ok(types) { Ok(()) } else { Err(format!("not read back: {printed:?}")) }
    });
}

#[test]
fn fuzz_texts_of_buildpacks() {
    each("fuzz_texts_of_buildpacks", |text, bytes| {
        let _ = release::parse(text);
        let _ = line::parse(bytes);
        if let Ok(ignore) = Ignore::parse(text) {
            let _ = ignore.matches("a/b/c/d.psd", Kind::File);
            let _ = ignore.matches(text, Kind::Folder);
        }
        for line in text.lines() {
            if let Ok(reference::Reference::InRepo(path)) = reference::parse(line)
                && (path.starts_with('/') || path.split('/').any(|part| part == ".."))
            {
                return Err(format!("{line:?} leads out by {path:?}"));
            }
        }
        Ok(())
    });
}

#[test]
fn fuzz_files_and_values_that_users_write() {
    each("fuzz_files_and_values_that_users_write", |text, bytes| {
        let _ = (types::dotenv::parse(text), appspec::manifest::parse(bytes), calendar::moment::parse(text));
        let _ = (types::units::bytes(text), types::units::millis(text), types::units::millicores(text));
        let _ = (calendar::timetable::next(text, 0), rpc::pem::normalize(bytes));
        let Ok(clean) = types::text::decode(bytes) else { return Ok(()) };
        let windows = format!("\u{feff}{}\r\n", clean.replace('\n', "\r\n"));
        let again = types::text::decode(&Vec::from_iter(windows.encode_utf16().flat_map(u16::to_le_bytes)));
        if again == Ok(clean.clone() + "\n") { Ok(()) } else { Err(format!("{clean:?} came back as {again:?}")) }
    });
}

/// The configuration without its quoted strings, as nginx splits it.
fn outside_quotes(config: &str) -> String {
    let mut outside = String::new();
    let mut is_quoted = false;
    let mut characters = config.chars();
    while let Some(character) = characters.next() {
        match character {
            '"' => is_quoted = !is_quoted,
            '\\' if is_quoted => drop(characters.next()),
            _ if !is_quoted => outside.push(character),
            _ => {}
        }
    }
    outside
}

#[test]
fn fuzz_rules_of_a_site_stay_data_in_its_configuration() {
    each("fuzz_rules_of_a_site_stay_data_in_its_configuration", |text, _| {
        let mut site = Site::default();
        let _ = (site.read_staticfile(text), site.read_static_json(text));
        let (redirects, headers) = text.split_once("/*\n").unwrap_or((text, ""));
        let _ = (site.read_redirects("", redirects), site.read_headers("", &format!("/*\n{headers}")));
        let http = Config::new(&site, "/app").http;
        let is_ours = |word: &str| {
            ["map", "geo", "default", "{", "}", ";", "$1;"].contains(&word)
                || ["$request_uri", "$asked", "$uri", "$move", "$fallback", "$header", "$text"]
                    .contains(&word.trim_end_matches(char::is_numeric))
        };
        if outside_quotes(&http).split_whitespace().all(is_ours) { Ok(()) } else { Err(http) }
    });
}

/// Proves that the sweep would notice: a claim that mutation must break.
#[test]
fn fuzz_canary_is_found() {
    let found = testkit::find(64, |seed| {
        let text = mutate(&mut Rng::new(seed), SEEDS[0]);
        if procfile::parse(&String::from_utf8_lossy(&text)).is_ok() { Ok(()) } else { Err("broken".to_owned()) }
    });
    assert!(found.is_some());
}
