//! The tests that need another treatment than the rest of their binary.

/// Tests by binary (`folder/target`) and the start of their name.
pub(super) type Selection = &'static [(&'static str, &'static str)];

/// Tests outside the `peers` binaries that need a peer, Python, root or an optional provider.
pub(super) const WITH_PEERS: Selection = &[
    ("control-plane/coffer_control_plane", "watched_file::tests::a_file_replaced_behind_"),
    ("providers/behaviour", "cloud::"),
    ("providers/behaviour", "kubernetes::"),
    ("providers/behaviour", "local_generators::openssh_"),
    ("providers/behaviour", "tls_advice::a_server_that_renegotiates_"),
    ("providers/behaviour", "tls_advice::a_server_with_only_cbc_"),
    ("providers/behaviour", "vault::"),
    ("providers/behaviour", "vault_requests::an_empty_auth_namespace_"),
    ("resolver/coffer_resolver", "store_check::tests::a_passbolt_"),
    ("xtask/xtask", "peers::"),
    ("xtask/xtask", "pki::"),
];

/// Tests that mostly wait for a peer's timer.
pub(super) const WAITING: Selection = &[
    // kube-apiserver reads its encryption configuration once a minute.
    ("coffer/peers", "reload::coffer_and_kube_apiserver_share_"),
    // Servers cache the status of a KMS plugin for 20 seconds.
    ("coffer/peers", "kms::a_stock_apiserver_uses_our_plugin"),
    ("coffer/peers", "kms::coffer_uses_an_independent_plugin"),
    // Webhooks time out and are retried, and so is a failed issuer.
    ("coffer/peers", "access::authorizers::webhooks_have_"),
    ("coffer/peers", "access::reload::issuers_change_"),
    // Clients retry until their deadline while etcd or the plugin's backend is down.
    ("coffer/peers", "canary::faults::a_lost_etcd_"),
    ("coffer/peers", "kms::the_transit_engine_takes_a_new_token_"),
    ("coffer/peers", "canary::files_with_marked_values_"),
    // The page polls, and waits for outages to end.
    ("coffer/peers", "console::"),
    // A crashing pod has 30 seconds to recover.
    ("coffer/peers", "restart::"),
    // etcd's leases expire in real time.
    ("store/peers", "promises::leases_end_their_keys_when_their_time_is_over"),
    ("store/peers", "registry_store::write::create_with_ttl"),
    ("store/peers", "registry_store::unready::guaranteed_update_with_ttl"),
];

/// Long variants of tests that CI has. `cargo xtask conformance long` runs them.
pub(super) const LONG: Selection = &[
    // store/it runs the same tests on the same engine, with fewer rounds.
    ("store/peers", "kv::crash::"),
    ("store/peers", "kv::kill::"),
    ("store/peers", "linearizability::"),
    // CI has aesgcm, and crypto/peers checks every cipher against upstream's code.
    ("coffer/peers", "interchange::each_reads_what_the_other_wrote_identity"),
    ("coffer/peers", "interchange::each_reads_what_the_other_wrote_aescbc"),
    ("coffer/peers", "interchange::each_reads_what_the_other_wrote_secretbox"),
    // CI has every kind in protobuf, and a migration from other encodings.
    ("coffer/peers", "stored_forms::every_kind_is_stored_as_upstream_stores_it_in_json"),
    ("coffer/peers", "stored_forms::every_kind_is_stored_as_upstream_stores_it_in_yaml"),
    // CI has this scenario on Coffer, and migrates through kube-apiserver in reload::k7.
    ("coffer/peers", "migrate::through_a_stock_server"),
    // CI audits another snapshot of kube-apiserver's data.
    ("coffer/peers", "audit::a_snapshot_names_the_key_"),
    // CI runs the same code with 10 swaps.
    ("coffer/peers", "access::reload::fifty_swaps_"),
    // operator/controllers checks what the operator requests and keeps of other Secrets.
    ("coffer/peers", "memory::"),
    // operator/controllers checks each limit, cancellation and undecodable objects.
    ("coffer/peers", "isolation::"),
    // CI exchanges one token with OpenBao. operator/controllers has the expiries, the outage and the restart.
    ("coffer/peers", "guides::tokens::a_client_works_"),
    // CI has a few scenarios of each kind, and the simulation of restarts checks the rules.
    ("coffer/peers", "restart::the_remaining_scenarios_"),
    // CI reads the data of every release, and rotates the keys of the first and the latest.
    ("coffer/peers", "release::earlier_releases_"),
    // CI takes over each issuer and each state of the latest release once.
    ("coffer/peers", "release::credentials::every_"),
    // CI rotates logins and a lease on PostgreSQL, and takes over MariaDB's accounts. operator/controllers has the rules.
    ("coffer/peers", "restart::database_login::logins_outlast_"),
    ("coffer/peers", "restart::database_login::sessions_testify_"),
    ("coffer/peers", "restart::database_login::two_passwords_"),
    ("coffer/peers", "restart::neighbours::a_synced_copy_"),
    ("coffer/peers", "restart::rotate::a_deletion_"),
    ("coffer/peers", "restart::rotate::a_new_pod_"),
    ("coffer/peers", "restart::rotate::a_password_is_delivered_"),
    ("coffer/peers", "restart::rotate::a_rotation_outside_"),
    // CI has the example and the holds of the command, and operator/controllers has its rules and kills.
    ("coffer/peers", "restart::detach::"),
    // CI rotates, derives, migrates and recovers keys on real servers. keys/it has the rules.
    ("coffer/peers", "rotation::a_request_that_follows_"),
    ("coffer/peers", "rotation::a_rollback_passes_"),
    ("coffer/peers", "rotation::a_value_under_a_pruned_key_"),
    ("coffer/peers", "rotation::derived::a_backup_"),
    ("coffer/peers", "rotation::escrow::two_nodes_warn_"),
    ("coffer/peers", "rotation::joining::"),
    // CI follows one new key ID on a real server. The unit tests of keys have the rules for two servers and a pair.
    ("coffer/peers", "rotation::kms::a_sealed_kms_"),
    ("coffer/peers", "rotation::kms::a_standby_"),
    ("coffer/peers", "rotation::kms::two_servers_"),
    // CI runs the replicator, and the demo of a pair with its rotation and failover. keys/it has the rules.
    ("coffer/peers", "dr::the_runbooks_"),
    ("coffer/peers", "dr::a_missing_bundle_"),
    ("coffer/peers", "dr::procedures::"),
    ("coffer/peers", "dr::replicator::a_replicator_whose_target_is_full_"),
    // CI has the same steps on the embedded store, and store/peers compares that store with etcd.
    ("coffer/peers", "trip::the_whole_trip_on_etcd"),
    // CI follows a rotation and an outage in the console. The unit tests of ui and of the commands have the verdicts.
    ("coffer/peers", "console::the_command_the_console_and_the_metric_"),
    // It measures an accuracy. CI finds each kind of reference.
    ("coffer/peers", "trace::projects::"),
    // CI keeps the fields of newer CRDs in an upgrade of the chart.
    ("coffer/peers", "chart::newer::a_swap_keeps_"),
    // CI checks that the chart renders these open schemas, and applies widened ones to kube-apiserver.
    ("coffer/peers", "chart::newer::kube_apiserver_keeps_"),
    // CI fires the alerts in promtool. trace::monitor and trace::alarms run the monitor under the chart's roles.
    ("coffer/peers", "chart::monitor::an_unfinished_rotation_"),
    // CI plays the other transcripts. differential, requests and custom_resources compare the responses on these themes.
    ("coffer/peers", "kubectl::the_long_transcripts_"),
];

/// Tests that only `cargo xtask conformance dr` and `upgrade` run. Most need peers that only those install.
pub(super) const OWN_TASK: Selection = &[
    ("coffer/peers", "dr::members::"),
    ("coffer/peers", "dr::rollouts::"),
    ("coffer/peers", "dr::upgrade::"),
    ("coffer/peers", "dr::volumes::"),
];
