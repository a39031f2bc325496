//! Finds the commands in a README.

/// One step of a README: either several commands that run in one shell, or a single command that
/// runs `cargo` or the program under test.
#[derive(Debug, PartialEq)]
pub(super) struct Step {
    pub(super) script: String,
    /// The output that the README shows for `script`.
    pub(super) output: String,
}

/// Returns the commands in `sh` and `console` code blocks, and the inline code that starts with
/// `curl`, in the order in which they appear.
///
/// Each command that starts with `cargo` or with the name of the program is a step of its own.
pub(super) fn steps(readme: &str, program: &str) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    let mut lines = readme.lines();
    let mut follows_command = false;

    while let Some(line) = lines.next() {
        let Some(language) = line.trim_start().strip_prefix("```") else {
            let inline =
                line.split('`').skip(1).step_by(2).filter(|code| code.starts_with("curl "));
            steps.extend(inline.map(|code| Step::new(&code.replace("\\|", "|"))));
            follows_command &= line.trim().is_empty();
            continue;
        };

        let block: Vec<_> = lines.by_ref().take_while(|line| line.trim() != "```").collect();
        let block = block.join("\n").replace("\\\n", "");
        match (language, steps.last_mut()) {
            ("sh", _) => steps.extend(split(block.lines(), program)),
            ("console", _) => {
                steps.extend(split(
                    block.lines().filter_map(|line| line.strip_prefix("$ ")),
                    program,
                ));
            }
            ("text", Some(step)) if follows_command => step.output = block,
            _ => {}
        }
        follows_command = language == "sh";
    }
    steps
}

fn split<'a>(commands: impl Iterator<Item = &'a str>, program: &str) -> Vec<Step> {
    let stands_alone = |command: &str| {
        // Skip any environment variable assignments before the command's name.
        let name = command.split_whitespace().find(|word| !word.contains('='));
        name == Some("cargo") || name == Some(program)
    };

    let commands: Vec<_> = commands.collect();
    let groups = commands.chunk_by(|one, next| !stands_alone(one) && !stands_alone(next));
    groups.map(|group| Step::new(&group.join("\n"))).collect()
}

impl Step {
    fn new(script: &str) -> Self {
        Self { script: script.to_owned(), output: String::new() }
    }
}

/// Calls `replace` for each number in `script` that is not part of a longer word, and substitutes
/// the result unless it is `None`.
pub(super) fn replace_numbers(script: &str, replace: impl Fn(u16) -> Option<u16>) -> String {
    let words = script.split_inclusive(|character: char| !character.is_alphanumeric());
    let replaced = words.map(|word| {
        let digits = word.trim_end_matches(|character: char| !character.is_alphanumeric());
        match digits.parse().ok().and_then(&replace) {
            Some(number) => word.replacen(digits, &number.to_string(), 1),
            None => word.to_owned(),
        }
    });
    replaced.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readme_commands_are_found_in_code_blocks_and_in_inline_code() {
        let readme = "```sh\nA=1 cargo run -- \\\n  --x\na=1\necho $a\nkv --node n\n```\n\n\
                      ```text\nready\n```\n\
                      | use `--x` or `curl -i x` |\n```toml\nx = 1\n```\n```text\nother\n```\n\
                      ```console\n$ redis-cli PING\nPONG\n```\n";
        let steps = steps(readme, "kv");

        let scripts: Vec<_> = steps.iter().map(|step| &step.script).collect();
        let expected = [
            "A=1 cargo run --   --x",
            "a=1\necho $a",
            "kv --node n",
            "curl -i x",
            "redis-cli PING",
        ];
        assert_eq!(scripts, expected);
        let outputs: Vec<_> = steps.iter().map(|step| &step.output).collect();
        assert_eq!(outputs, ["", "", "ready", "", ""]);
    }

    #[test]
    fn replaces_only_numbers_that_are_not_part_of_a_longer_word() {
        let replace = |number| (number == 7100).then_some(9);
        assert_eq!(replace_numbers("x:7100/a7100 -p 7100 71000", replace), "x:9/a7100 -p 9 71000");
    }
}
