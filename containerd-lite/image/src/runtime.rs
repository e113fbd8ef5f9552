//! Converts an image's settings to the form in which an artifact stores them.

use host_types::artifact::{Image, ImageOrigin};
use host_types::{ApiError, Code, Digest};

use crate::{Settings, User};

/// The first signal without a name, as Docker counts.
const SIGRTMIN: i32 = 34;

/// Linux's signals from number 1 on. The machine that runs this code may number them differently.
const SIGNALS: &str = "HUP INT QUIT ILL TRAP ABRT BUS FPE KILL USR1 SEGV USR2 PIPE ALRM TERM STKFLT CHLD CONT STOP TSTP TTIN TTOU URG \
    XCPU XFSZ VTALRM PROF WINCH IO PWR SYS";

/// The stored form of an image whose [`Settings::user`] resolves to `user`.
///
/// # Errors
/// If its stop signal is unknown.
pub fn runtime_image(
    name: String,
    digest: Digest,
    origin: ImageOrigin,
    settings: &Settings,
    user: User,
) -> Result<Image, ApiError> {
    let settings = settings.clone();
    let mut env = settings.env;
    let has_default_home = !env.contains_key("HOME");
    env.entry("HOME".to_owned()).or_insert(user.home);
    Ok(Image {
        entrypoint: settings.entrypoint,
        command: settings.command,
        env,
        working_dir: settings.working_dir,
        uid: user.uid,
        gid: user.gid,
        groups: user.groups,
        stop_signal: stop_signal(&settings.stop_signal)?,
        ports: settings.ports,
        user: settings.user,
        has_default_home,
        volumes: settings.volumes,
        healthcheck: settings.healthcheck,
        shell: settings.shell,
        on_build: settings.on_build,
        labels: settings.labels,
        ..Image::new(name, digest, origin)
    })
}

fn stop_signal(text: &str) -> Result<Option<u8>, ApiError> {
    let unknown = || ApiError::new(Code::ImageInvalid, format!("the image's stop signal {text:?} is not a signal"));
    (!text.is_empty()).then(|| signal(text).ok_or_else(unknown)).transpose()
}

/// `SIGQUIT`, `QUIT`, `3` or `SIGRTMIN+3`, as a number.
#[must_use]
pub fn signal(text: &str) -> Option<u8> {
    let name = text.to_ascii_uppercase();
    let name = name.strip_prefix("SIG").unwrap_or(&name);
    let above = |rest: &str| if rest.is_empty() { Some(0) } else { rest.strip_prefix('+')?.parse::<u8>().ok() };
    let number = match name.strip_prefix("RTMIN").map(above) {
        Some(above) => above.map(|above| SIGRTMIN + i32::from(above)),
        None => name
            .parse()
            .ok()
            .or_else(|| (1..).zip(SIGNALS.split(' ')).find(|(_, known)| *known == name).map(|(number, _)| number)),
    };
    number.and_then(|number| u8::try_from(number).ok()).filter(|number| (1..=64).contains(number))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stop_signals_are_read_as_images_write_them() {
        for (text, number) in
            [("", None), ("SIGQUIT", Some(3)), ("int", Some(2)), ("9", Some(9)), ("SIGRTMIN+3", Some(37))]
        {
            assert_eq!(stop_signal(text).unwrap(), number, "{text}");
        }
        for text in ["SIGNONE", "0", "65", "RTMIN-1", "-3", "RTMIN+2147483647"] {
            assert!(stop_signal(text).unwrap_err().to_string().contains(text), "{text}");
        }
    }
}
