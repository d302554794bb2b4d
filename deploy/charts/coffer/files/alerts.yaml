# Prometheus rules, one group for each component. The jobs are those of a release named coffer.
# Unless honorLabels is set, Prometheus moves an object's namespace to exported_namespace; label_replace moves it back.
groups:
  - name: coffer
    rules:
      - alert: CofferOperatorFailing
        expr: time() - min by (activity, cause) (coffer_failing_since_timestamp_seconds{job="coffer-metrics", activity!~"restart.*"}) > 300
        labels: {severity: warning}
        annotations:
          summary: The operator's {{ $labels.activity }} has been failing for five minutes ({{ $labels.cause }}). Its log has the error.
      - alert: CofferOperatorDown
        expr: absent(up{job="coffer-metrics"} == 1)
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: No operator is running, so no Secret is refreshed.
      - alert: CofferOperatorUnhealthy
        expr: max by (check) (coffer_health_check_failing{job="coffer-metrics"}) == 1
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: The operator's check {{ $labels.check }} fails. Its log names the cause.
      - alert: CofferExternalSecretNotReady
        expr: >-
          max by (namespace, name) (label_replace(
          externalsecret_status_condition{job="coffer-metrics", condition="Ready", status="False"},
          "namespace", "$1", "exported_namespace", "(.+)")) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: ExternalSecret {{ $labels.namespace }}/{{ $labels.name }} does not sync. Its events name the cause.
      - alert: CofferPushSecretNotReady
        expr: >-
          max by (namespace, name) (label_replace(
          pushsecret_status_condition{job="coffer-metrics", condition="Ready", status="False"},
          "namespace", "$1", "exported_namespace", "(.+)")) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: PushSecret {{ $labels.namespace }}/{{ $labels.name }} does not sync. Its events name the cause.
      - alert: CofferSecretStoreNotReady
        expr: >-
          max by (namespace, name) (label_replace(
          secretstore_status_condition{job="coffer-metrics", condition="Ready", status="False"},
          "namespace", "$1", "exported_namespace", "(.+)")) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: SecretStore {{ $labels.namespace }}/{{ $labels.name }} is not ready. Run coffer store check.
      - alert: CofferClusterSecretStoreNotReady
        expr: max by (name) (clustersecretstore_status_condition{job="coffer-metrics", condition="Ready", status="False"}) == 1
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: ClusterSecretStore {{ $labels.name }} is not ready. Run coffer store check.
      - alert: CofferRotationStuck
        expr: >-
          max by (namespace, name) (label_replace(
          coffer_rotation_stuck{job="coffer-metrics"},
          "namespace", "$1", "exported_namespace", "(.+)")) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The rotation of ExternalSecret {{ $labels.namespace }}/{{ $labels.name }} needs a person. Run coffer rotate --status.
      - alert: CofferRotationSlow
        expr: >-
          time() - max by (namespace, name) (label_replace(
          coffer_rotation_start_timestamp_seconds{job="coffer-metrics"},
          "namespace", "$1", "exported_namespace", "(.+)")) > 3600
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The rotation of ExternalSecret {{ $labels.namespace }}/{{ $labels.name }} has lasted for an hour. Run coffer rotate --status.
      - alert: CofferRotationOverdue
        expr: >-
          time() - max by (namespace, name) (label_replace(
          coffer_rotation_next_timestamp_seconds{job="coffer-metrics"},
          "namespace", "$1", "exported_namespace", "(.+)")) > 3600
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The rotation of ExternalSecret {{ $labels.namespace }}/{{ $labels.name }} was due over an hour ago. Run coffer rotate --status.
      # An hour is twelve checks at the default --login-check-interval.
      - alert: CofferLoginCheckOverdue
        expr: >-
          time() - max by (namespace, name) (label_replace(
          coffer_credential_last_check_timestamp_seconds{job="coffer-metrics"},
          "namespace", "$1", "exported_namespace", "(.+)")) > 3600
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: No login with the credential of ExternalSecret {{ $labels.namespace }}/{{ $labels.name }} has succeeded for an hour. Run coffer rotate --status.
      - alert: CofferCredentialAbandoned
        expr: time() - max(max_over_time(coffer_credential_abandoned_timestamp_seconds{job="coffer-metrics"}[1d])) < 86400
        labels: {severity: warning}
        annotations:
          summary: A credential may be valid although its record is gone. The event CredentialAbandoned and the operator's log name it.
      - alert: CofferLeftoverOverdue
        expr: >-
          max by (namespace, name) (label_replace(
          coffer_credential_leftovers{job="coffer-metrics", overdue="true"},
          "namespace", "$1", "exported_namespace", "(.+)")) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The server of GeneratorState {{ $labels.namespace }}/{{ $labels.name }} has a login that no cluster keeps. Run coffer rotate --status.
      # It fires when half of the time from the start of a rotation to that end has passed.
      - alert: CofferHeldCredentialExpiring
        expr: >-
          max by (namespace, name) (label_replace(
          2 * time() - coffer_rotation_start_timestamp_seconds{job="coffer-metrics"}
          - coffer_rotation_deadline_timestamp_seconds{job="coffer-metrics"},
          "namespace", "$1", "exported_namespace", "(.+)")) > 0
        labels: {severity: critical}
        annotations:
          summary: Somebody may hold an earlier credential of ExternalSecret {{ $labels.namespace }}/{{ $labels.name }}, which will expire. Run coffer rotate --status.

  - name: coffer-webhook
    rules:
      - alert: CofferWebhookDown
        expr: absent(up{job="coffer-webhook-metrics"} == 1)
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: No webhook is running. With failurePolicy Fail, no ExternalSecret or store can be changed.

  - name: coffer-cert-controller
    rules:
      - alert: CofferCertControllerFailing
        expr: time() - min by (activity, cause) (coffer_failing_since_timestamp_seconds{job="coffer-cert-controller-metrics"}) > 300
        labels: {severity: warning}
        annotations:
          summary: The certcontroller's {{ $labels.activity }} has been failing for five minutes ({{ $labels.cause }}). Its log has the error.

  - name: coffer-monitor
    rules:
      - alert: CofferMonitorFailing
        expr: time() - min by (activity, cause) (coffer_failing_since_timestamp_seconds{job="coffer-monitor-metrics"}) > 300
        labels: {severity: warning}
        annotations:
          summary: The monitor's {{ $labels.activity }} has been failing for five minutes ({{ $labels.cause }}). Its log has the error.
      - alert: CofferMonitorIncomplete
        expr: absent(coffer_monitor_complete{job="coffer-monitor-metrics"} == 1)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: No monitor has all its watches, so problems go unnoticed. Its log names the cause.
      - alert: CofferMonitorOverflow
        expr: max(coffer_monitor_omitted{job="coffer-monitor-metrics", kind="secrets"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: More Secrets need attention than --max-secrets allows, so some have no alert. Run coffer trace -A.
      - alert: CofferRotationUnfinished
        expr: >-
          max by (namespace, secret) (label_replace(
          max_over_time(coffer_monitor_secret_consumers{job="coffer-monitor-metrics", state="stale"}[5m])
          or (max_over_time(coffer_monitor_secret_consumers{job="coffer-monitor-metrics", state="failing"}[5m])
          and on (namespace, exported_namespace, secret)
          max_over_time(coffer_monitor_secret_consumers{job="coffer-monitor-metrics", state="stale"}[1h])),
          "namespace", "$1", "exported_namespace", "(.+)")) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: Pods still hold an old value of Secret {{ $labels.namespace }}/{{ $labels.secret }}. Run coffer trace.
      - alert: CofferConsumersFailing
        expr: >-
          max by (namespace, secret) (label_replace(
          max_over_time(coffer_monitor_secret_consumers{job="coffer-monitor-metrics", state="failing"}[5m])
          or coffer_monitor_secret_consumers{job="coffer-monitor-metrics", state="unready"},
          "namespace", "$1", "exported_namespace", "(.+)")) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Pods that use Secret {{ $labels.namespace }}/{{ $labels.secret }} are failing or not ready. Run coffer trace.
      - alert: CofferSecretMissing
        expr: >-
          max by (namespace, secret) (label_replace(
          coffer_monitor_secret_missing{job="coffer-monitor-metrics"},
          "namespace", "$1", "exported_namespace", "(.+)")) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Secret {{ $labels.namespace }}/{{ $labels.secret }} or one of its keys is required and does not exist.
      - alert: CofferSecretNotSynced
        expr: >-
          max by (namespace, secret) (label_replace(
          coffer_monitor_secret_sync_problem{job="coffer-monitor-metrics"},
          "namespace", "$1", "exported_namespace", "(.+)")) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Secret {{ $labels.namespace }}/{{ $labels.secret }} is not in sync with its ExternalSecret. Run coffer trace.
      - alert: CofferCertificateExpiring
        expr: >-
          max by (namespace, secret) (label_replace(
          coffer_monitor_secret_expiry_timestamp_seconds{job="coffer-monitor-metrics"},
          "namespace", "$1", "exported_namespace", "(.+)")) - time() < 7 * 86400
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The certificate in Secret {{ $labels.namespace }}/{{ $labels.secret }} expires within a week, or has expired.

  # An operator with --enable-restarts has these too, under its own job.
  - name: coffer-restarter
    rules:
      - alert: CofferRestarterFailing
        expr: time() - min by (activity, cause) (coffer_failing_since_timestamp_seconds{job="coffer-restarter-metrics", activity=~"restart.*|lease"}) > 300
        labels: {severity: warning}
        annotations:
          summary: The restarter's {{ $labels.activity }} has been failing for five minutes ({{ $labels.cause }}). Its log has the error.
      - alert: CofferRestartHalted
        expr: >-
          max by (namespace, input) (label_replace(
          coffer_restart_halted{job="coffer-restarter-metrics"},
          "namespace", "$1", "exported_namespace", "(.+)")) == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: A restart for {{ $labels.input }} in {{ $labels.namespace }} failed, so its other workloads keep the old value. Run coffer restart -n {{ $labels.namespace }} --status.
      - alert: CofferRestartBlocked
        expr: >-
          max by (namespace, workload) (label_replace(
          coffer_restart_workload_phase{job="coffer-restarter-metrics", phase="blocked"},
          "namespace", "$1", "exported_namespace", "(.+)")) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The restart of {{ $labels.workload }} in {{ $labels.namespace }} cannot finish. Run coffer restart -n {{ $labels.namespace }} --status.
      - alert: CofferRestartWatchFailing
        expr: min by (resource) (coffer_restart_watch_current{job="coffer-restarter-metrics"}) == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Automatic restarts cannot watch {{ $labels.resource }}, so they miss changes. The log names the cause.
      - alert: CofferRestartsDown
        expr: absent(coffer_restart_watch_current{job="coffer-restarter-metrics"})
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: No replica runs automatic restarts.

  - name: coffer-key-manager
    rules:
      - alert: CofferKeyManagerFailing
        expr: time() - min by (activity, cause) (coffer_failing_since_timestamp_seconds{job="coffer-key-manager-metrics"}) > 300
        labels: {severity: warning}
        annotations:
          summary: The key manager's {{ $labels.activity }} has been failing for five minutes ({{ $labels.cause }}). Its log has the error.
      - alert: CofferKeyManagerDown
        expr: absent(coffer_keys_revision{job="coffer-key-manager-metrics"})
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: No key manager leads, so no key is rotated.
      - alert: CofferKeyManagerSilent
        expr: time() - max(coffer_keys_status_timestamp_seconds{job="coffer-key-manager-metrics"}) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The leading key manager has not written its status for ten minutes. Its log has the cause.
      - alert: CofferKeyOverdue
        expr: time() - max(coffer_keys_rotation_due_timestamp_seconds{job="coffer-key-manager-metrics"}) > 3600
        labels: {severity: warning}
        annotations:
          summary: The encryption key should have been replaced more than an hour ago. Run coffer keys status.
      - alert: CofferKeyRotationProblem
        expr: min by (type, reason) (coffer_keys_condition{job="coffer-key-manager-metrics"}) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Key rotation reports {{ $labels.reason }}. Run coffer keys status.
      - alert: CofferKeysUnsaved
        expr: max(coffer_keys_unsaved{job="coffer-key-manager-metrics"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Backups of etcd need keys that only the nodes have. Set keyAgent.escrowRecipients, or run coffer keys export.

  - name: coffer-key-agent
    rules:
      - alert: CofferKeyAgentFailing
        expr: time() - min by (activity, cause) (coffer_failing_since_timestamp_seconds{job="coffer-key-agent-metrics"}) > 300
        labels: {severity: warning}
        annotations:
          summary: The key agent's {{ $labels.activity }} has been failing for five minutes ({{ $labels.cause }}). Its log has the error.
      - alert: CofferKeysNotLoaded
        expr: min by (pod) (coffer_keys_agent_loaded{job="coffer-key-agent-metrics"}) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The API server of agent {{ $labels.pod }} has not loaded the current keys. Run coffer keys status.

  - name: coffer-sync
    rules:
      - alert: CofferReplicatorFailing
        expr: time() - min by (activity, cause) (coffer_failing_since_timestamp_seconds{job="coffer-sync-metrics"}) > 300
        labels: {severity: warning}
        annotations:
          summary: The replicator's {{ $labels.activity }} has been failing for five minutes ({{ $labels.cause }}). Its log has the error.
      - alert: CofferReplicatorDown
        expr: absent(coffer_sync_leader{job="coffer-sync-metrics"} == 1)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: No replicator leads, so the Standby falls behind.
      - alert: CofferReplicationLag
        expr: max(coffer_sync_lag_seconds{job="coffer-sync-metrics"}) > 300
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The Standby is more than five minutes behind. Run coffer sync check.
      - alert: CofferStandbyLacksKey
        expr: max by (reason) (coffer_sync_key_problem{job="coffer-sync-metrics"}) == 1
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: The Standby lacks a key of the Active ({{ $labels.reason }}). Run coffer keys status there.
      - alert: CofferReplicationRulesInvalid
        expr: max(coffer_sync_rules_invalid{job="coffer-sync-metrics"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The rule ConfigMaps are rejected, and the previous rules still apply. Run coffer sync explain.
      - alert: CofferSitesDiffer
        expr: max by (kind) (coffer_sync_differences{job="coffer-sync-metrics"}) > 0
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: The sites have had {{ $labels.kind }} keys for two hours. Run coffer sync check.
