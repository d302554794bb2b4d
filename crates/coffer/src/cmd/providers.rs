//! `coffer providers`.

use coffer_providers::catalog::{self, Entry, Status};
use coffer_providers::contract::Witness;
use coffer_types::terminal::columns;
use serde::Serialize;

use crate::exit::{Exit, Failure};
use crate::flags::{Global, Output};
use crate::print::{document, put};

#[derive(Serialize)]
struct Catalog {
    providers: Vec<Entry>,
    generators: Vec<Entry>,
}

pub(crate) fn run(global: &Global) -> Result<Exit, Failure> {
    let all = Catalog { providers: catalog::stores(), generators: catalog::generators() };
    put(&match global.output {
        Output::Table => {
            format!("{}\n{}", table("provider", &all.providers), table("generator", &all.generators))
        }
        Output::Name => names("provider", &all.providers) + &names("generator", &all.generators),
        format => document(&all, format)?,
    })?;
    Ok(Exit::Done)
}

fn names(noun: &str, entries: &[Entry]) -> String {
    let available = entries.iter().filter(|entry| entry.status == Status::Available);
    available.map(|entry| format!("{noun}/{}\n", entry.name)).collect()
}

/// Formats a table of providers or generators, with those that this build has first.
fn table(noun: &str, entries: &[Entry]) -> String {
    let mut rows =
        vec![vec![noun.to_uppercase(), "STATUS".to_owned(), "CAN".to_owned(), "TESTED AGAINST".to_owned()]];
    for (status, label) in [(Status::Available, "available"), (Status::NotBuilt, "not in this build")] {
        for entry in entries.iter().filter(|entry| entry.status == status) {
            let operations: Vec<&str> = entry.operations.iter().map(|operation| operation.as_str()).collect();
            let witness = entry.witness.map_or("", Witness::summary);
            rows.push([entry.name, label, &operations.join(", "), witness].map(str::to_owned).to_vec());
        }
    }
    columns(&rows, "")
}
