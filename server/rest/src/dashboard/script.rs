//! Joins the modules of the page into one script.
//!
//! A browser loads each module with a separate request, and runs none of them until all are loaded.
//! In the joined script, each module is a block with its own scope, and the table `modules` has the
//! exports of each module.

use std::fmt::Write;

/// Joins modules, given by path and text. Each module must come after the modules that it imports.
pub(super) fn join(modules: &[(&str, &str)]) -> String {
    let mut script = "const modules = {};\n".to_owned();
    for (path, text) in modules {
        script.push_str("{\n");
        let mut exports = Vec::new();
        for line in text.lines() {
            if let Some((names, from)) = import(line) {
                let _ = writeln!(script, "const {names} = modules[\"{}\"];", resolve(path, from));
            } else if let Some(declaration) = line.strip_prefix("export ") {
                exports.extend(declared(declaration));
                let _ = writeln!(script, "{declaration}");
            } else {
                let _ = writeln!(script, "{line}");
            }
        }
        let _ = writeln!(script, "modules[\"{path}\"] = {{ {} }};\n}}", exports.join(", "));
    }
    script
}

/// Parses an import. Returns its names, such as `{ a, b }` or the name for all exports, and the
/// module.
fn import(line: &str) -> Option<(&str, &str)> {
    let (names, from) = line.strip_prefix("import ")?.strip_suffix("\";")?.split_once(" from \"")?;
    Some((names.strip_prefix("* as ").unwrap_or(names), from))
}

/// Returns the path of an imported module. Folders are not nested.
fn resolve(path: &str, import: &str) -> String {
    match (import.strip_prefix("./"), path.rsplit_once('/')) {
        (Some(file), Some((folder, _))) => format!("{folder}/{file}"),
        (Some(file), None) => file.to_owned(),
        (None, _) => import.trim_start_matches("../").to_owned(),
    }
}

/// Returns the declared name in `async function name(`, `class Name` or `const NAME`.
fn declared(declaration: &str) -> Option<&str> {
    let mut words = declaration.split(|one: char| !one.is_alphanumeric() && one != '_');
    words.find(|word| !["", "async", "function", "class", "const"].contains(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modules_share_only_their_exports() {
        let modules = [
            ("parts/a.js", "const own = 1;\nexport async function a(b) {\n  return own;\n}\nexport class C {}\n"),
            ("view.js", "import { a, C } from \"./parts/a.js\";\nimport * as all from \"./parts/a.js\";\n"),
        ];
        let expected = "const modules = {};\n\
            {\nconst own = 1;\nasync function a(b) {\n  return own;\n}\nclass C {}\n\
            modules[\"parts/a.js\"] = { a, C };\n}\n\
            {\nconst { a, C } = modules[\"parts/a.js\"];\nconst all = modules[\"parts/a.js\"];\n\
            modules[\"view.js\"] = {  };\n}\n";
        assert_eq!(join(&modules), expected);
        assert_eq!(resolve("data/view.js", "./keys.js"), "data/keys.js");
        assert_eq!(resolve("data/view.js", "../parts/a.js"), "parts/a.js");
    }
}
