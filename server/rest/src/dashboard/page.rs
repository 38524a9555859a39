//! The page with its styles, and the list of its modules.

use std::sync::LazyLock;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::HeaderValue;
use sha2::{Digest, Sha256};

/// The styles. Later rules override earlier ones.
const STYLE: &str = concat!(
    include_str!("style/tokens.css"),
    include_str!("style/page.css"),
    include_str!("style/parts.css"),
    include_str!("style/overview.css"),
    include_str!("style/load.css"),
    include_str!("style/data.css"),
    include_str!("style/versions.css"),
);

/// The script that runs before the first paint.
const FIRST: &str = concat!(include_str!("first_calls.js"), include_str!("theme.js"));

macro_rules! files {
    ($($path:literal)+) => { &[$(($path, include_str!($path))),+] };
}

/// The modules by path.
pub(super) const MODULES: &[(&str, &str)] = files! {
    "parts/api.js"
    "parts/caller.js"
    "parts/dom.js"
    "parts/format.js"
    "parts/problem.js"
    "parts/dialog.js"
    "parts/unsaved.js"
    "parts/keyboard.js"
    "parts/repeat.js"
    "parts/changes.js"
    "overview/chart.js"
    "overview/events.js"
    "overview/findings.js"
    "overview/history.js"
    "overview/regions.js"
    "overview/summary.js"
    "overview/nodes.js"
    "overview/view.js"
    "data/keys.js"
    "data/formats.js"
    "data/value.js"
    "data/entries.js"
    "data/facts.js"
    "data/ranges.js"
    "data/editor.js"
    "data/dialogs.js"
    "data/difference.js"
    "data/objects.js"
    "data/states.js"
    "data/versions.js"
    "data/deleted.js"
    "data/revert.js"
    "data/element_dialogs.js"
    "data/elements.js"
    "data/entry.js"
    "data/types.js"
    "data/tree.js"
    "data/bucket.js"
    "data/buckets.js"
    "data/view.js"
    "load/view.js"
    "administration/members.js"
    "administration/snapshots.js"
    "administration/tokens.js"
    "administration/policies.js"
    "administration/view.js"
    "login.js"
    "main.js"
};

/// The content security policy of the page. The page can only run its own scripts and use this
/// node, and never treats data as HTML.
pub(super) static POLICY: LazyLock<HeaderValue> = LazyLock::new(|| {
    let hash = |text: &str| format!("'sha256-{}'", STANDARD.encode(Sha256::digest(text)));
    let policy = format!(
        "default-src 'none'; script-src {} 'self'; style-src {}; img-src 'self'; connect-src 'self'; base-uri 'none'; \
         form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'",
        hash(FIRST),
        hash(STYLE),
    );
    // Hashes in base64 are always valid in a header. If not, this policy blocks all scripts.
    HeaderValue::try_from(policy).unwrap_or_else(|_| HeaderValue::from_static("default-src 'none'"))
});

/// Returns the complete page.
pub(super) fn text() -> String {
    let page = include_str!("index.html");
    // Otherwise a browser would learn of each module only after it has loaded the one that imports it.
    let preload = |(path, _): &(&str, &str)| format!("<link rel=\"modulepreload\" href=\"dashboard/{path}\">");
    let preloads: String = MODULES.iter().map(preload).collect();
    page.replace("%FIRST%", FIRST).replace("%STYLE%", STYLE).replace("%PRELOADS%", &preloads)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::Path;

    use super::*;

    /// Returns all texts between `before` and `after`.
    fn between<'a>(text: &'a str, before: &str, after: &str) -> Vec<&'a str> {
        text.split(before).skip(1).filter_map(|rest| rest.split_once(after)).map(|(found, _)| found).collect()
    }

    #[test]
    fn all_modules_are_served() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/dashboard");
        let folders = ["", "parts", "overview", "data", "load", "administration"].map(|folder| root.join(folder));
        let files: BTreeSet<String> = folders
            .iter()
            .flat_map(|folder| std::fs::read_dir(folder).unwrap())
            .map(|entry| entry.unwrap().path())
            .filter(|path| path.extension().is_some_and(|extension| extension == "js"))
            .map(|path| path.strip_prefix(&root).unwrap().to_str().unwrap().to_owned())
            .collect();
        let modules = MODULES.iter().map(|(path, _)| *path).chain(["first_calls.js", "theme.js"]);
        assert_eq!(modules.map(str::to_owned).collect::<BTreeSet<_>>(), files);
    }

    #[test]
    fn the_page_has_all_scripts_and_styles_and_its_links_are_valid() {
        let page = text();
        assert_eq!(between(&page, "<script>", "</script>"), [FIRST]);
        assert_eq!(between(&page, "<style>", "</style>"), [STYLE]);
        for link in between(&page, "\"dashboard/", "\"") {
            assert!(crate::dashboard::file(link).is_some(), "{link}");
        }
    }
}
