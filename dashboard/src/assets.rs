//! The style sheet, the scripts and the icon.

use std::sync::LazyLock;

use crate::core::security::derive;

/// Names, types and contents.
const FILES: [(&str, &str, &str); 4] = [
    ("dashboard.css", "text/css; charset=utf-8", include_str!("../assets/dashboard.css")),
    ("dashboard.js", "text/javascript; charset=utf-8", include_str!("../assets/dashboard.js")),
    ("terminal.js", "text/javascript; charset=utf-8", include_str!("../assets/terminal.js")),
    ("icon.svg", "image/svg+xml", include_str!("../assets/icon.svg")),
];

/// The directory in their URLs. It changes with their contents, so browsers can keep them for ever.
pub(crate) static VERSION: LazyLock<String> =
    LazyLock::new(|| derive("", &FILES.map(|(_, _, content)| content).concat())[..10].to_owned());

/// The type and the content of a file.
pub(crate) fn find(name: &str) -> Option<(&'static str, &'static str)> {
    FILES.into_iter().find(|(other, ..)| *other == name).map(|(_, kind, content)| (kind, content))
}
