//! The three areas of the project, each of whose tests can be built and run alone.

/// Every test target belongs to one area.
#[derive(Clone, Copy, clap::ValueEnum)]
pub(crate) enum Area {
    /// The API server, its store, the node, and the project's own tasks
    Server,
    /// Encryption, key rotation, replication, and the data of earlier releases
    Keys,
    /// The operator, providers, rotations, restarts, traces, the chart and the command line
    Secrets,
}

impl Area {
    /// The filters that select its tests.
    pub(crate) fn filters(self) -> Vec<&'static str> {
        let filters = match self {
            Self::Server => {
                "coffer/server admission/ auth/ config/ control-plane/ crd/ fuzz/ http/ lang/ node/ runtime/ \
                 server/ sim/ store/ types/ xtask/"
            }
            Self::Keys => "coffer/keys crypto/ keys/ kms-plugin/",
            Self::Secrets => {
                "coffer/secrets coffer/coffer coffer/command_line check/ dotenv/ inventory/ model/ \
                 operator/ providers/ resolver/ restart/ setup/ template/ trace/ ui/"
            }
        };
        filters.split(' ').collect()
    }
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum as _;

    use super::*;
    use crate::binaries::Target;

    #[test]
    fn every_target_is_in_exactly_one_area() {
        for target in Target::all().unwrap().iter().filter(|it| it.runs_by_default) {
            let areas = Area::value_variants().iter().filter(|area| target.may_match(&area.filters()));
            assert_eq!(areas.count(), 1, "{}", target.name);
        }
    }
}
