//! The code blocks of the README, for the tests of both tiers.

use crate::pages;

/// The language and the content of each block.
pub fn all_blocks() -> Vec<(String, String)> {
    let page = std::fs::read_to_string(pages::path("README.md")).expect("the README");
    let blocks = page.split("```").skip(1).step_by(2).map(|it| it.split_once('\n').expect("a language"));
    blocks.map(|(language, content)| (language.to_owned(), content.to_owned())).collect()
}

/// The blocks of one language, joined.
pub fn blocks(language: &str) -> String {
    all_blocks().into_iter().filter(|it| it.0 == language).map(|it| it.1).collect()
}

/// Each command after a prompt in those blocks, with the output that they show for it.
pub fn steps(language: &str) -> Vec<(String, String)> {
    let text = format!("\n{}", blocks(language));
    let steps = text.split("\n$ ").skip(1).map(|it| it.split_once('\n').unwrap_or((it, "")));
    steps.map(|(command, output)| (command.to_owned(), output.to_owned())).collect()
}

/// The output that the README's `shell-session` blocks show for `command`.
pub fn shown_for(command: &str) -> String {
    steps("shell-session").into_iter().find(|it| it.0 == command).expect("the command").1
}
