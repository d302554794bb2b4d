//! `coffer trace` with `-A`, `--all` or a selector.

use std::io::IsTerminal as _;
use std::sync::Arc;

use coffer_inventory::verdict::Verdict;
use coffer_trace::{Listing, wait};
use coffer_types::terminal::printable;
use parking_lot::Mutex;

use super::output::overview::{self, Layout};
use super::{Request, failed};
use crate::exit::{Exit, Failure};
use crate::flags::Output;
use crate::notices;
use crate::print::progress::Progress;
use crate::print::{self, document, put};

impl Request<'_> {
    /// The namespace of the list, or "" for all.
    fn listed_namespace(&self) -> &str {
        if self.flags.all_namespaces { "" } else { self.server.client.default_namespace() }
    }

    async fn listing(&self) -> Result<Listing, Failure> {
        let client = &self.server.client;
        let namespace = self.listed_namespace();
        let mut options = self.options.clone();
        let bar = Mutex::new(Progress::items("reading containers"));
        options.on_progress = Some(Arc::new(move |done, total| bar.lock().show(done, total)));

        let listing = coffer_trace::listing(client, namespace, &options).await;
        let listing = listing.map_err(|error| failed(&self.server, &error))?;
        if listing.secrets.is_empty() && self.flags.selector.is_some() {
            return Err(Failure::problem("no Secret has these labels"));
        }
        Ok(listing)
    }

    /// Prints the overview once.
    pub(super) async fn print_overview(&self) -> Result<Exit, Failure> {
        let listing = self.listing().await?;
        put(&self.render(&listing)?)?;

        // A cluster that syncs nothing needs no operator.
        if listing.secrets.iter().any(|listed| !listed.sync.is_empty()) {
            notices::warn_about_installation(self.global, &self.server, self.listed_namespace()).await;
        }
        Ok(wait::Progress::from(&listing).verdict.into())
    }

    /// Lists the Secrets once, and returns the formatted overview and its result.
    pub(super) async fn overview(&self) -> Result<(String, wait::Progress), Failure> {
        let listing = self.listing().await?;
        Ok((self.render(&listing)?, wait::Progress::from(&listing)))
    }

    fn render(&self, listing: &Listing) -> Result<String, Failure> {
        let is_terminal = std::io::stdout().is_terminal();
        let layout = Layout {
            has_problems: is_terminal,
            has_rows: self.flags.show_all || !is_terminal,
            is_verbose: 0 < self.global.verbose,
            paint: print::paint(self.global.color),
        };
        Ok(match self.global.output {
            Output::Table => overview::render(listing, &layout, &self.options),
            Output::Name => {
                let affected = listing.secrets.iter().filter(|row| row.verdict != Verdict::Current);
                affected.map(|row| printable(&format!("{}/{}", row.namespace, row.name)) + "\n").collect()
            }
            format => document(listing, format)?,
        })
    }
}
