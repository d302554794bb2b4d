//! The limits of `execve`. Runtimes report them obscurely, and runc's message quotes the value.

use coffer_types::SecretBytes;

/// `MAX_ARG_STRLEN`: the longest argument or `NAME=value`, with its final NUL.
const STRING_MAX: usize = 128 * 1024;
/// `ARG_MAX` with the usual stack limit of 8 MiB.
pub(crate) const DEFAULT_ARG_MAX: usize = 2 * 1024 * 1024;
const ADVICE: &str = "mount the value as a file instead";

/// What one environment or command may copy while it is built, overwritten values included.
const BUDGET: usize = 4 * DEFAULT_ARG_MAX;

/// The bytes copied so far. References multiply them, so a small pod could otherwise exhaust the node's memory.
#[derive(Default)]
pub(crate) struct Budget(usize);

impl Budget {
    /// Counts one variable or argument.
    pub(super) fn spend(&mut self, bytes: usize) -> Result<(), String> {
        self.0 += bytes + size_of::<usize>();
        if BUDGET < self.0 {
            let size = BUDGET >> 20;
            return Err(format!(
                "the environment or arguments expand to more than {size} MiB, which exceeds ARG_MAX; {ADVICE}"
            ));
        }
        Ok(())
    }

    /// Expands the references in `text`, and counts the result.
    pub(crate) fn expand<'a>(
        &mut self,
        text: &str,
        lookup: impl Fn(&str) -> Option<&'a SecretBytes>,
    ) -> Result<SecretBytes, String> {
        let value = super::expand_within(text, BUDGET, lookup);
        self.spend(value.len()).map(|()| value)
    }
}

/// Checks that a process can start with these variables and arguments.
pub(crate) fn check(
    variables: &[(String, SecretBytes)],
    arguments: &[SecretBytes],
    arg_max: usize,
) -> Result<(), String> {
    let variables =
        variables.iter().map(|(name, value)| (format!("environment variable {name}"), name.len() + 1, value));
    let arguments =
        arguments.iter().enumerate().map(|(index, value)| (format!("argument {index}"), 0, value));
    let (mut total, mut largest) = (0, (0, String::new()));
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
