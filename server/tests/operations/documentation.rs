//! Tests the documentation: every command on its pages exists, and the generated reference is up to
//! date.

use std::path::{Path, PathBuf};

use clap::ValueEnum;
use clap::error::ErrorKind;
use drey_cli::command;
use drey_server::reference::Page;

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// Returns the pages for users, with their paths.
fn pages() -> Vec<(String, String)> {
    let folders = ["docs", "docs/design"].map(|folder| std::fs::read_dir(repository().join(folder)).unwrap());
    let docs = folders.into_iter().flatten().map(|file| file.unwrap().path());
    let others = ["README.md", "SECURITY.md", "deploy/README.md"].map(|path| repository().join(path));
    let pages = docs.chain(others).filter(|path| path.extension().is_some_and(|extension| extension == "md"));
    pages.map(|path| (path.display().to_string(), std::fs::read_to_string(path).unwrap())).collect()
}

/// A `drey` command on a page. In a sentence, it may be incomplete, as in "`drey set` writes a
/// key".
struct Typed {
    words: Vec<String>,
    is_complete: bool,
}

/// Returns the commands in a page's shell blocks, sentences and tables.
fn commands(page: &str) -> Vec<Typed> {
    let mut typed = Vec::new();
    // Planned commands are marked as such.
    let lines: Vec<_> = page.lines().filter(|line| !line.contains("**not yet**")).collect();
    let page = lines.join("\n");
    let mut blocks = page.split("```");
    while let Some(text) = blocks.next() {
        let code = text.replace("\\|", "|");
        typed.extend(code.split('`').skip(1).step_by(2).flat_map(|code| find(code, false)));
        if let Some(block) = blocks.next().and_then(|block| block.strip_prefix("sh\n")) {
            typed.extend(block.replace("\\\n", " ").lines().flat_map(|line| find(line, true)));
        }
    }
    typed
}

/// Returns the `drey` commands in a line of shell code.
fn find(line: &str, is_complete: bool) -> Vec<Typed> {
    let mut found: Vec<Vec<String>> = Vec::new();
    let (mut may_begin, mut is_in) = (true, false);
    for word in split(line) {
        if word.starts_with(SIGNS) {
            if word == "#" {
                break;
            }
            // A redirection is followed by a file.
            (may_begin, is_in) = (!word.starts_with(['>', '<']), false);
        } else if is_in {
            found.last_mut().unwrap().push(word);
        } else if may_begin && word == "drey" {
            found.push(vec![word]);
            is_in = true;
        } else {
            // A command may follow the assignment of a variable.
            may_begin = may_begin && word.contains('=');
        }
    }
    found.into_iter().map(|words| Typed { words, is_complete }).collect()
}

/// Characters that end a command, or precede a file.
const SIGNS: [char; 8] = ['|', ';', '&', '<', '>', '#', '(', ')'];

/// Splits a line into words like a shell. Operators are separate words.
fn split(line: &str) -> Vec<String> {
    let (mut words, mut word, mut quote) = (Vec::new(), None::<String>, None);
    let mut characters = line.chars().peekable();
    while let Some(next) = characters.next() {
        match (quote, next) {
            (Some(open), _) if next == open => quote = None,
            (Some(_), _) => word.get_or_insert_default().push(next),
            (None, '\'' | '"') => {
                quote = Some(next);
                word.get_or_insert_default();
            }
            (None, ' ' | '\n') => words.extend(word.take()),
            (None, '#') if word.is_some() => word.get_or_insert_default().push(next),
            (None, sign) if SIGNS.contains(&sign) => {
                words.extend(word.take());
                let mut sign = next.to_string();
                while characters.peek() == Some(&next) && !"()#".contains(next) {
                    sign.extend(characters.next());
                }
                words.push(sign);
            }
            _ => word.get_or_insert_default().push(next),
        }
    }
    words.extend(word);
    words
}

/// Returns the error of the argument parser, if there is one.
fn problem(typed: &Typed) -> Option<String> {
    // Such words are placeholders.
    let is_known = |word: &String| word.contains(['…', '$']) || word.contains("...") || word == "COMMAND";
    if typed.words.iter().any(is_known) {
        return None;
    }
    let ends_with_option = typed.words.last().is_some_and(|word| word.starts_with("--"));
    let error = command().try_get_matches_from(&typed.words).err()?;
    match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => None,
        ErrorKind::MissingRequiredArgument
        | ErrorKind::MissingSubcommand
        | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
            if !typed.is_complete =>
        {
            None
        }
        ErrorKind::InvalidValue if !typed.is_complete && ends_with_option => None,
        _ => Some(error.to_string()),
    }
}

#[test]
fn each_command_on_the_pages_exists() {
    let (mut count, mut problems) = (0, Vec::new());
    for (path, page) in pages() {
        for typed in commands(&page) {
            count += 1;
            let line = typed.words.join(" ");
            problems.extend(problem(&typed).map(|problem| format!("{path}: {line}\n{problem}")));
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
    assert!(count > 300, "only {count} commands were found");
}

#[test]
fn an_invalid_command_is_found() {
    let page =
        "Type `drey sett k v`, or:\n```sh\necho 1 | drey set k - --tttl 5m > file  # drey is\n(drey get k)\n```\n";
    let commands = commands(page);
    let lines: Vec<_> = commands.iter().map(|typed| typed.words.join(" ")).collect();
    assert_eq!(lines, ["drey sett k v", "drey set k - --tttl 5m", "drey get k"]);
    assert_eq!(commands.iter().map(|typed| problem(typed).is_some()).collect::<Vec<_>>(), [true, true, false]);
}

#[test]
fn the_reference_is_up_to_date() {
    for page in Page::value_variants() {
        let name = page.to_possible_value().unwrap().get_name().to_owned();
        let path = format!("docs/{name}.md");
        let present = std::fs::read_to_string(repository().join(&path));
        let next = format!("{path} is outdated. Run: cargo run -- reference {name} > {path}");
        assert!(present.is_ok_and(|present| present == page.text()), "{next}");
    }
}

/// The acceptance test runs the code on the page, and the linters check the files.
#[test]
fn the_page_of_recipes_shows_their_files() {
    let page = std::fs::read_to_string(repository().join("docs/recipes.md")).unwrap();
    for recipe in ["failover", "retry", "lock", "mirror"] {
        for (extension, language) in [("py", "python"), ("mjs", "js")] {
            let path = format!("recipes/{recipe}.{extension}");
            let code = std::fs::read_to_string(repository().join("docs").join(&path)).unwrap();
            let block = format!("({path}):\n\n```{language}\n{code}```\n");
            assert!(page.contains(&block), "docs/recipes.md and docs/{path} differ: change both");
        }
    }
}
