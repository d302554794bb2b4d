//! The limits of `execve`.
//! The node checks them itself, because runtimes report them obscurely and runc quotes the value.

use coffer_types::SecretBytes;

/// `MAX_ARG_STRLEN`: the longest argument or `NAME=value`, with its final NUL.
const STRING_MAX: usize = 128 * 1024;
/// `ARG_MAX` with the usual stack limit of 8 MiB.
pub(crate) const DEFAULT_ARG_MAX: usize = 2 * 1024 * 1024;
const ADVICE: &str = "mount the value as a file instead";

/// How many bytes may be copied while one environment or command is built, including values that are overwritten.
const BUDGET: usize = 4 * DEFAULT_ARG_MAX;

/// Counts the bytes that have been copied for one environment or command.
/// References such as `$(A)$(A)` multiply them, so a small pod could otherwise exhaust the node's memory.
#[derive(Default)]
pub(crate) struct Budget(usize);

/// An environment or command has grown beyond [`BUDGET`] bytes while its `$(NAME)` references were expanded.
#[derive(Debug, thiserror::Error)]
#[error("the environment or arguments expand to more than {} MiB, which exceeds ARG_MAX; {ADVICE}", BUDGET >> 20)]
pub(crate) struct BudgetExceeded;

impl Budget {
    /// Counts one variable or argument of this size, and the pointer to it. Fails if the total exceeds [`BUDGET`].
    pub(super) fn spend(&mut self, bytes: usize) -> Result<(), BudgetExceeded> {
        self.0 += bytes + size_of::<usize>();
        if BUDGET < self.0 {
            return Err(BudgetExceeded);
        }
        Ok(())
    }

    /// Expands the `$(NAME)` references in `text`, and counts the result's size towards the limit.
    pub(crate) fn expand<'a>(
        &mut self,
        text: &str,
        lookup: impl Fn(&str) -> Option<&'a SecretBytes>,
    ) -> Result<SecretBytes, BudgetExceeded> {
        let value = super::expand_within(text, BUDGET, lookup);
        self.spend(value.len()).map(|()| value)
    }
}

/// Checks that a process can start with these variables and arguments. The message names a variable, but no value.
pub(crate) fn check(
    variables: &[(String, SecretBytes)],
    arguments: &[SecretBytes],
    arg_max: usize,
) -> Result<(), String> {
    // Each string has a label for messages, the length of its `NAME=` prefix, and its value.
    let variables =
        variables.iter().map(|(name, value)| (format!("environment variable {name}"), name.len() + 1, value));
    let arguments =
        arguments.iter().enumerate().map(|(index, value)| (format!("argument {index}"), 0, value));

    let mut total = 0;
    let mut largest = (0, String::new());
    for (label, prefix, value) in variables.chain(arguments) {
        let size = prefix + value.len() + 1;
        if value.expose().contains(&0) {
            return Err(format!(
                "{label} contains a NUL byte, which Linux cannot pass to a process; {ADVICE}"
            ));
        }
        if STRING_MAX < size {
            return Err(format!("{label} takes {size} bytes, and Linux allows 128 KiB for each; {ADVICE}"));
        }
        total += size + size_of::<usize>();
        largest = largest.max((size, label));
    }

    if arg_max < total {
        return Err(format!(
            "the environment and arguments take {total} bytes, and ARG_MAX is {arg_max}; the largest is {}: {ADVICE}",
            largest.1
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_of_one_variable_is_the_kernels() {
        for length in [STRING_MAX - 3, STRING_MAX - 2] {
            let value = "x".repeat(length);
            let starts = std::process::Command::new("true").env("A", &value).status().is_ok();
            assert_eq!(check(&[("A".into(), value.into())], &[], DEFAULT_ARG_MAX).is_ok(), starts);
        }
    }

    #[test]
    fn errors_name_the_limit_and_no_value() {
        for (value, count, expected) in
            [("hidden\0".to_owned(), 1, "NUL"), ("hidden".repeat(20_000), 18, "ARG_MAX")]
        {
            let error = check(&vec![("A".into(), value.into()); count], &[], DEFAULT_ARG_MAX).unwrap_err();
            assert!(error.contains(expected) && error.contains("variable A") && !error.contains("hidden"));
        }
    }
}
