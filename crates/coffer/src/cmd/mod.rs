//! One folder for each command, with its `flags`, its `run` and its `output`.

#[cfg(target_os = "linux")]
pub(crate) mod apiserver;
pub(crate) mod audit;
#[cfg(target_os = "linux")]
pub(crate) mod backup;
pub(crate) mod check;
pub(crate) mod config;
pub(crate) mod credentials;
#[cfg(target_os = "linux")]
pub(crate) mod demo;
pub(crate) mod import;
pub(crate) mod inspect;
pub(crate) mod keys;
#[cfg(target_os = "linux")]
pub(crate) mod kms_plugin;
pub(crate) mod monitor;
#[cfg(target_os = "linux")]
pub(crate) mod node;
pub(crate) mod operator;
pub(crate) mod providers;
pub(crate) mod restart;
pub(crate) mod restarter;
pub(crate) mod rotate;
#[cfg(target_os = "linux")]
pub(crate) mod run;
pub(crate) mod setup;
pub(crate) mod store;
#[cfg(target_os = "linux")]
pub(crate) mod sync;
pub(crate) mod template;
pub(crate) mod trace;
pub(crate) mod ui;
#[cfg(target_os = "linux")]
pub(crate) mod up;
#[cfg(target_os = "linux")]
pub(crate) mod watch;

// The commands that need Linux are listed everywhere, so their flags are compiled there too.
#[cfg(not(target_os = "linux"))]
pub(crate) mod apiserver {
    pub(crate) mod flags;
}
#[cfg(not(target_os = "linux"))]
pub(crate) mod backup {
    pub(crate) mod flags;
}
#[cfg(not(target_os = "linux"))]
pub(crate) mod demo {
    pub(crate) mod flags;
}
#[cfg(not(target_os = "linux"))]
pub(crate) mod kms_plugin {
    pub(crate) mod flags;
}
#[cfg(not(target_os = "linux"))]
pub(crate) mod node {
    pub(crate) mod flags;
}
#[cfg(not(target_os = "linux"))]
pub(crate) mod run {
    pub(crate) mod flags;
}
#[cfg(not(target_os = "linux"))]
pub(crate) mod sync {
    pub(crate) mod flags;
}
#[cfg(not(target_os = "linux"))]
pub(crate) mod up {
    pub(crate) mod flags;
}
#[cfg(not(target_os = "linux"))]
pub(crate) mod watch {
    pub(crate) mod flags;
}
