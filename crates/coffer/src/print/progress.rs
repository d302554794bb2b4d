//! A progress bar on standard error, which is drawn only on a terminal.

use indicatif::{ProgressBar, ProgressStyle};

/// A progress bar, which disappears when it is dropped.
pub(crate) struct Progress(ProgressBar);

impl Progress {
    /// Creates a bar that counts bytes, with the label `what`.
    pub(crate) fn bytes(what: &'static str) -> Self {
        Self::new(what, "{msg} {wide_bar} {binary_bytes} of {binary_total_bytes}, {eta} left")
    }

    /// Creates a bar that counts items, with the label `what`.
    pub(crate) fn items(what: &'static str) -> Self {
        Self::new(what, "{msg} {wide_bar} {human_pos} of {human_len}, {eta} left")
    }

    fn new(what: &'static str, template: &str) -> Self {
        // indicatif hides the bar if standard error is not a terminal.
        let bar = ProgressBar::new(0).with_message(what);
        if let Ok(style) = ProgressStyle::with_template(template) {
            bar.set_style(style);
        }
        Self(bar)
    }

    /// Moves the bar to `done` out of `total`.
    pub(crate) fn show(&mut self, done: u64, total: u64) {
        self.0.set_length(total);
        self.0.set_position(done);
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.0.finish_and_clear();
    }
}
