# For `promtool test rules`.
rule_files: [../../../../../deploy/charts/coffer/files/alerts.yaml]
evaluation_interval: 1m
tests:
  - name: healthy, with one replica down and a short failure
    interval: 1m
    input_series:
      - {series: 'up{job="coffer-metrics", pod="a"}', values: 1x130}
      - {series: 'up{job="coffer-metrics", pod="b"}', values: 0x130}
      - {series: 'up{job="coffer-webhook-metrics"}', values: 1x130}
      - {series: 'externalsecret_status_condition{job="coffer-metrics", name="a", condition="Ready", status="True"}', values: 1x130}
      - {series: 'externalsecret_status_condition{job="coffer-metrics", name="b", condition="Ready", status="False"}', values: 0x120 1x10}
      - {series: 'coffer_health_check_failing{job="coffer-metrics", check="caches"}', values: 0x125 1x5}
      - {series: 'externalsecret_status_condition{job="another", name="d", condition="Ready", status="False"}', values: 1x130}
      - {series: 'coffer_keys_unsaved{job="coffer-key-manager-metrics"}', values: 0x130}
      - {series: 'coffer_keys_revision{job="coffer-key-manager-metrics"}', values: 0x130}
      - {series: 'coffer_keys_condition{job="coffer-key-manager-metrics", type="Ready"}', values: 1x130}
      - {series: 'coffer_keys_agent_loaded{job="coffer-key-agent-metrics"}', values: 1x130}
      - {series: 'coffer_sync_leader{job="coffer-sync-metrics", pod="a"}', values: 1x130}
      - {series: 'coffer_sync_leader{job="coffer-sync-metrics", pod="b"}', values: 0x130}
      - {series: 'coffer_sync_lag_seconds{job="coffer-sync-metrics"}', values: 300x130}
      - {series: 'coffer_sync_rules_invalid{job="coffer-sync-metrics"}', values: 0x130}
      - {series: 'coffer_sync_differences{job="coffer-sync-metrics", kind="missed"}', values: 0x130}
      - {series: 'coffer_restart_watch_current{job="coffer-restarter-metrics", resource="secrets"}', values: 1x125 0x5}
      - {series: 'coffer_restart_halted{job="coffer-restarter-metrics", namespace="shop", input="secret/db"}', values: 1x100 stale}
      - {series: 'coffer_monitor_complete{job="coffer-monitor-metrics"}', values: 1x130}
      - {series: 'coffer_monitor_omitted{job="coffer-monitor-metrics", kind="secrets"}', values: 0x130}
      - {series: 'coffer_monitor_secret_consumers{job="coffer-monitor-metrics", state="stale"}', values: _x80 3x50}
      - {series: 'coffer_monitor_secret_consumers{job="coffer-monitor-metrics", state="unknown"}', values: 3x130}
      - {series: 'coffer_monitor_secret_consumers{job="coffer-monitor-metrics", state="possiblyStale"}', values: 3x130}
      - {series: 'coffer_monitor_secret_consumers{job="coffer-monitor-metrics", state="inProgress"}', values: 3x130}
      - {series: 'coffer_monitor_secret_expiry_timestamp_seconds{job="coffer-monitor-metrics"}', values: 2000000x130}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 130m, exp_samples: []}

  - name: everything fails
    interval: 1m
    input_series:
      - {series: 'up{job="coffer-metrics"}', values: 0x130}
      - {series: 'coffer_health_check_failing{job="coffer-metrics", check="lease"}', values: 1x130}
      # Without and with honorLabels.
      - {series: 'externalsecret_status_condition{job="coffer-metrics", namespace="coffer", exported_namespace="shop", name="db", condition="Ready", status="False"}', values: 1x130}
      - {series: 'externalsecret_status_condition{job="coffer-metrics", namespace="web", name="tls", condition="Ready", status="False"}', values: 1x130}
      - {series: 'pushsecret_status_condition{job="coffer-metrics", namespace="coffer", exported_namespace="shop", condition="Ready", status="False"}', values: 1x130}
      - {series: 'secretstore_status_condition{job="coffer-metrics", namespace="coffer", exported_namespace="shop", condition="Ready", status="False"}', values: 1x130}
      - {series: 'clustersecretstore_status_condition{job="coffer-metrics", namespace="coffer", condition="Ready", status="False"}', values: 1x130}
      - {series: 'coffer_keys_condition{job="coffer-key-manager-metrics", type="Ready", reason="AgentMissing"}', values: 0x130}
      - {series: 'coffer_keys_unsaved{job="coffer-key-manager-metrics"}', values: 2x130}
      - {series: 'coffer_keys_agent_loaded{job="coffer-key-agent-metrics", pod="a"}', values: 0x130}
      - {series: 'coffer_sync_leader{job="coffer-sync-metrics"}', values: 0x130}
      - {series: 'coffer_sync_lag_seconds{job="coffer-sync-metrics"}', values: 301x130}
      - {series: 'coffer_sync_key_problem{job="coffer-sync-metrics", reason="BundleMissing"}', values: 1x130}
      - {series: 'coffer_sync_rules_invalid{job="coffer-sync-metrics"}', values: 1x130}
      - {series: 'coffer_sync_differences{job="coffer-sync-metrics", kind="missed"}', values: 3x130}
      - {series: 'coffer_restart_watch_current{job="coffer-restarter-metrics", resource="secrets"}', values: 0x115 stale}
      - {series: 'coffer_restart_halted{job="coffer-restarter-metrics", namespace="coffer", exported_namespace="shop", input="secret/db"}', values: 1x130}
      - {series: 'coffer_monitor_complete{job="coffer-monitor-metrics"}', values: 0x130}
      - {series: 'coffer_monitor_omitted{job="coffer-monitor-metrics", kind="secrets"}', values: 1x130}
      - {series: 'coffer_monitor_secret_consumers{job="coffer-monitor-metrics", namespace="coffer", exported_namespace="shop", secret="db", state="stale"}', values: 1x90 stale 1x38}
      # Between two crashes, a pod is unready instead.
      - {series: 'coffer_monitor_secret_consumers{job="coffer-monitor-metrics", namespace="coffer", exported_namespace="shop", secret="db", state="failing"}', values: 1x124 stale 1x5}
      - {series: 'coffer_monitor_secret_missing{job="coffer-monitor-metrics", namespace="coffer", exported_namespace="shop", secret="db"}', values: 1x130}
      - {series: 'coffer_monitor_secret_sync_problem{job="coffer-monitor-metrics", namespace="coffer", exported_namespace="shop", secret="db", reason="overdue"}', values: 1x130}
      - {series: 'coffer_monitor_secret_expiry_timestamp_seconds{job="coffer-monitor-metrics", namespace="coffer", exported_namespace="shop", secret="db"}', values: 500000x130}
    promql_expr_test:
      - expr: count by (alertname, namespace) (ALERTS{alertstate="firing"})
        eval_time: 130m
        exp_samples:
          - {labels: '{alertname="CofferOperatorDown"}', value: 1}
          - {labels: '{alertname="CofferOperatorUnhealthy"}', value: 1}
          - {labels: '{alertname="CofferExternalSecretNotReady", namespace="shop"}', value: 1}
          - {labels: '{alertname="CofferExternalSecretNotReady", namespace="web"}', value: 1}
          - {labels: '{alertname="CofferPushSecretNotReady", namespace="shop"}', value: 1}
          - {labels: '{alertname="CofferSecretStoreNotReady", namespace="shop"}', value: 1}
          - {labels: '{alertname="CofferClusterSecretStoreNotReady"}', value: 1}
          - {labels: '{alertname="CofferWebhookDown"}', value: 1}
          - {labels: '{alertname="CofferMonitorIncomplete"}', value: 1}
          - {labels: '{alertname="CofferMonitorOverflow"}', value: 1}
          - {labels: '{alertname="CofferRotationUnfinished", namespace="shop"}', value: 1}
          - {labels: '{alertname="CofferConsumersFailing", namespace="shop"}', value: 1}
          - {labels: '{alertname="CofferSecretMissing", namespace="shop"}', value: 1}
          - {labels: '{alertname="CofferSecretNotSynced", namespace="shop"}', value: 1}
          - {labels: '{alertname="CofferCertificateExpiring", namespace="shop"}', value: 1}
          - {labels: '{alertname="CofferRestartHalted", namespace="shop"}', value: 1}
          - {labels: '{alertname="CofferRestartsDown"}', value: 1}
          - {labels: '{alertname="CofferKeyManagerDown"}', value: 1}
          - {labels: '{alertname="CofferKeyRotationProblem"}', value: 1}
          - {labels: '{alertname="CofferKeysUnsaved"}', value: 1}
          - {labels: '{alertname="CofferKeysNotLoaded"}', value: 1}
          - {labels: '{alertname="CofferReplicatorDown"}', value: 1}
          - {labels: '{alertname="CofferReplicationLag"}', value: 1}
          - {labels: '{alertname="CofferStandbyLacksKey"}', value: 1}
          - {labels: '{alertname="CofferReplicationRulesInvalid"}', value: 1}
          - {labels: '{alertname="CofferSitesDiffer"}', value: 1}
      - expr: count by (alertname, resource) (ALERTS{alertstate="firing", alertname=~"CofferRestart.*"})
        eval_time: 100m
        exp_samples:
          - {labels: '{alertname="CofferRestartHalted"}', value: 1}
          - {labels: '{alertname="CofferRestartWatchFailing", resource="secrets"}', value: 1}

  # The token expires, and the password is due, a week and ten minutes after the start. Both are replaced at minute 40.
  - name: an expiring token, an old password and an unknown expiry each alert, until they are replaced
    interval: 1m
    input_series:
      - {series: 'coffer_monitor_secret_credential_expiry_timestamp_seconds{job="coffer-monitor-metrics", namespace="coffer", exported_namespace="shop", secret="token"}', values: 605400x40 stale}
      - {series: 'coffer_monitor_secret_replace_by_timestamp_seconds{job="coffer-monitor-metrics", namespace="shop", secret="password"}', values: 605400x40 stale}
      - {series: 'coffer_monitor_secret_credential_expiry_unknown{job="coffer-monitor-metrics", namespace="shop", secret="keystore"}', values: _x11 1x29 stale}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing", alertname=~"CofferCredential.*"}', eval_time: 20m, exp_samples: []}
      - expr: count by (alertname, namespace, secret) (ALERTS{alertstate="firing", alertname=~"CofferCredential.*"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="CofferCredentialExpiring", namespace="shop", secret="token"}', value: 1}
          - {labels: '{alertname="CofferCredentialReplacementDue", namespace="shop", secret="password"}', value: 1}
          - {labels: '{alertname="CofferCredentialExpiryUnknown", namespace="shop", secret="keystore"}', value: 1}
      - {expr: 'ALERTS{alertname=~"CofferCredential.*"}', eval_time: 45m, exp_samples: []}

  # The key is due after 10 minutes and replaced after 80. The manager writes no status from minute 20 to minute 40.
  - name: an overdue key, a blocked migration and a silent key manager each alert, until they are resolved
    interval: 1m
    input_series:
      - {series: 'coffer_keys_revision{job="coffer-key-manager-metrics"}', values: 1x80 2x10}
      - {series: 'coffer_keys_rotation_due_timestamp_seconds{job="coffer-key-manager-metrics"}', values: 600x80 609600x10}
      - {series: 'coffer_keys_status_timestamp_seconds{job="coffer-key-manager-metrics"}', values: 0+60x20 1200x18 2400+60x50}
      - {series: 'coffer_keys_condition{job="coffer-key-manager-metrics", type="Reconciled", reason="MigrationFailed"}', values: _x40 0x20 stale}
    promql_expr_test:
      - {expr: 'ALERTS{alertname=~"CofferKey.*", alertstate="firing"}', eval_time: 29m, exp_samples: []}
      - expr: count by (alertname) (ALERTS{alertname=~"CofferKey.*", alertstate="firing"})
        eval_time: 32m
        exp_samples:
          - {labels: '{alertname="CofferKeyManagerSilent"}', value: 1}
      - expr: count by (alertname, reason) (ALERTS{alertname=~"CofferKey.*", alertstate="firing"})
        eval_time: 56m
        exp_samples:
          - {labels: '{alertname="CofferKeyRotationProblem", reason="MigrationFailed"}', value: 1}
      - {expr: 'ALERTS{alertname=~"CofferKey.*", alertstate="firing"}', eval_time: 69m, exp_samples: []}
      - expr: count by (alertname) (ALERTS{alertname=~"CofferKey.*", alertstate="firing"})
        eval_time: 72m
        exp_samples:
          - {labels: '{alertname="CofferKeyOverdue"}', value: 1}
      - {expr: 'ALERTS{alertname=~"CofferKey.*", alertstate="firing"}', eval_time: 82m, exp_samples: []}

  - name: a blocked restart alerts, but neither a waiting one nor a halt that ends by itself
    interval: 1m
    input_series:
      - {series: 'coffer_restart_workload_phase{job="coffer-restarter-metrics", workload="Deployment/a", phase="blocked"}', values: 1x20}
      - {series: 'coffer_restart_workload_phase{job="coffer-restarter-metrics", workload="Deployment/b", phase="waiting"}', values: 1x20}
      - {series: 'coffer_restart_halted{job="coffer-restarter-metrics", input="secret/db"}', values: _x17 1x3}
    promql_expr_test:
      - expr: count by (alertname, workload) (ALERTS{alertstate="firing", alertname=~"CofferRestart(Blocked|Halted)"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="CofferRestartBlocked", workload="Deployment/a"}', value: 1}

  - name: a pod that never becomes ready, and pods that start every few minutes
    interval: 1m
    input_series:
      - {series: 'coffer_monitor_secret_consumers{job="coffer-monitor-metrics", secret="db", state="unready"}', values: 1x20}
      - {series: 'coffer_monitor_secret_consumers{job="coffer-monitor-metrics", secret="job", state="unready"}', values: 1x4 stale 1x4 stale 1x4 stale 1x2}
    promql_expr_test:
      - expr: count by (secret) (ALERTS{alertstate="firing", alertname="CofferConsumersFailing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{secret="db"}', value: 1}

  - name: a stale pod that fails for a while, and a current one that fails
    interval: 1m
    input_series:
      - {series: 'coffer_monitor_secret_consumers{job="coffer-monitor-metrics", secret="db", state="stale"}', values: 1x30 stale _x20 1x20}
      - {series: 'coffer_monitor_secret_consumers{job="coffer-monitor-metrics", secret="db", state="failing"}', values: _x31 1x20 stale}
      - {series: 'coffer_monitor_secret_consumers{job="coffer-monitor-metrics", secret="api", state="failing"}', values: 1x70}
    promql_expr_test:
      - expr: count by (secret) (ALERTS{alertstate="firing", alertname="CofferRotationUnfinished"})
        eval_time: 65m
        exp_samples:
          - {labels: '{secret="db"}', value: 1}

  # The monitor is down from minute 71 to 89, and the pod of db is restarted at minute 121.
  - name: the alert about a stale pod outlasts a restart of the monitor, and ends with the pod
    interval: 1m
    input_series:
      - {series: 'coffer_monitor_complete{job="coffer-monitor-metrics"}', values: 1x70 stale _x18 1x50}
      - {series: 'coffer_monitor_secret_consumers{job="coffer-monitor-metrics", namespace="coffer", exported_namespace="shop", secret="db", state="stale"}', values: 1x70 stale}
      - {series: 'coffer_monitor_secret_consumers{job="coffer-monitor-metrics", namespace="coffer", exported_namespace="shop", secret="db", state="possiblyStale"}', values: _x90 1x30 stale}
      - {series: 'coffer_monitor_secret_consumers{job="coffer-monitor-metrics", namespace="coffer", exported_namespace="shop", secret="label", state="possiblyStale"}', values: 1x140}
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing", alertname="CofferRotationUnfinished"}[59m30s])
        eval_time: 120m
        exp_samples:
          - {labels: '{alertname="CofferRotationUnfinished", alertstate="firing", namespace="shop", secret="db", severity="warning"}', value: 60}
      - {expr: 'ALERTS{alertname="CofferRotationUnfinished"}', eval_time: 122m, exp_samples: []}

  - name: a rotation is held for 100 minutes, until the old credential ends, and another is stuck
    interval: 1m
    input_series:
      - {series: 'coffer_rotation_start_timestamp_seconds{job="coffer-metrics", namespace="coffer", exported_namespace="shop", name="db"}', values: 0x100}
      - {series: 'coffer_rotation_deadline_timestamp_seconds{job="coffer-metrics", namespace="coffer", exported_namespace="shop", name="db"}', values: 6000x100}
      - {series: 'coffer_rotation_stuck{job="coffer-metrics", namespace="web", name="token"}', values: 0x60 1x40}
    promql_expr_test:
      - {expr: 'ALERTS{name!=""}', eval_time: 49m, exp_samples: []}
      - expr: count by (alertname, namespace) (ALERTS{name!="", alertstate="firing"})
        eval_time: 70m
        exp_samples:
          - {labels: '{alertname="CofferHeldCredentialExpiring", namespace="shop"}', value: 1}
          - {labels: '{alertname="CofferRotationSlow", namespace="shop"}', value: 1}
          - {labels: '{alertname="CofferRotationStuck", namespace="web"}', value: 1}

  - name: an abandoned credential alerts across a restart of the operator, a leftover only when it is overdue, and a hold that lasts
    interval: 1m
    input_series:
      - {series: 'coffer_credential_abandoned_timestamp_seconds{job="coffer-metrics"}', values: 0x5 stale}
      - {series: 'coffer_credential_leftovers{job="coffer-metrics", namespace="shop", name="gen", overdue="true"}', values: 1x30}
      - {series: 'coffer_credential_leftovers{job="coffer-metrics", namespace="web", name="gen", overdue="false"}', values: 1x30}
      - {series: 'coffer_credential_held{job="coffer-metrics", namespace="shop", name="old"}', values: 1x30}
      - {series: 'coffer_credential_held{job="coffer-metrics", namespace="web", name="old"}', values: 1x5 stale}
    promql_expr_test:
      - expr: count by (alertname, namespace) (ALERTS{alertname=~"Coffer(Credential|Leftover).*", alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="CofferCredentialAbandoned"}', value: 1}
          - {labels: '{alertname="CofferCredentialHeld", namespace="shop"}', value: 1}
          - {labels: '{alertname="CofferLeftoverOverdue", namespace="shop"}', value: 1}

  - name: a rotation and a login check alert when they are an hour late, and until they have happened
    interval: 1m
    input_series:
      - {series: 'coffer_rotation_next_timestamp_seconds{job="coffer-metrics", namespace="coffer", exported_namespace="shop", name="db"}', values: 600x80 90000x10}
      - {series: 'coffer_credential_last_check_timestamp_seconds{job="coffer-metrics", namespace="coffer", exported_namespace="shop", name="db"}', values: 600x80 4860+60x10}
      # One is on time, and one is deleted.
      - {series: 'coffer_rotation_next_timestamp_seconds{job="coffer-metrics", namespace="web", name="db"}', values: 600x10 90000x80}
      - {series: 'coffer_credential_last_check_timestamp_seconds{job="coffer-metrics", namespace="web", name="db"}', values: 0+60x90}
      - {series: 'coffer_rotation_next_timestamp_seconds{job="coffer-metrics", namespace="preview", name="db"}', values: 600x5 stale}
      - {series: 'coffer_credential_last_check_timestamp_seconds{job="coffer-metrics", namespace="preview", name="db"}', values: 0x5 stale}
    promql_expr_test:
      - {expr: 'ALERTS{name!=""}', eval_time: 70m, exp_samples: []}
      - expr: count by (alertname, namespace) (ALERTS{name!="", alertstate="firing"})
        eval_time: 72m
        exp_samples:
          - {labels: '{alertname="CofferRotationOverdue", namespace="shop"}', value: 1}
          - {labels: '{alertname="CofferLoginCheckOverdue", namespace="shop"}', value: 1}
      - {expr: 'ALERTS{name!=""}', eval_time: 82m, exp_samples: []}

  # Each fault is seen for two minutes, which is what one of 30 seconds takes at most until its next retry. It returns
  # in the twentieth minute, and then lasts. The absent jobs of this test fire the alerts that the expressions omit.
  - name: each lasting fault fires an alert with its cause, and a short one fires none
    interval: 1m
    input_series:
      - {series: 'coffer_failing_since_timestamp_seconds{job="coffer-metrics", activity="watch", cause="throttled"}', values: 0x2 stale _x16 1200x20 stale}
      - {series: 'coffer_failing_since_timestamp_seconds{job="coffer-metrics", activity="watch", cause="unreachable"}', values: 0x2 stale _x16 1200x20 stale}
      - {series: 'coffer_failing_since_timestamp_seconds{job="coffer-metrics", activity="lease", cause="forbidden"}', values: 0x2 stale _x16 1200x20 stale}
      - {series: 'coffer_failing_since_timestamp_seconds{job="coffer-metrics", activity="standby-check", cause="certificate"}', values: 0x2 stale _x16 1200x20 stale}
      - {series: 'coffer_failing_since_timestamp_seconds{job="coffer-metrics", activity="update", cause="webhook"}', values: 0x2 stale _x16 1200x20 stale}
      - {series: 'coffer_failing_since_timestamp_seconds{job="coffer-metrics", activity="renewal", cause="other"}', values: 0x2 stale _x16 1200x20 stale}
      - {series: 'coffer_failing_since_timestamp_seconds{job="coffer-cert-controller-metrics", activity="webhook-setup", cause="other"}', values: 0x2 stale _x16 1200x20 stale}
      - {series: 'coffer_failing_since_timestamp_seconds{job="coffer-monitor-metrics", activity="watch", cause="server-error"}', values: 0x2 stale _x16 1200x20 stale}
      - {series: 'coffer_failing_since_timestamp_seconds{job="coffer-restarter-metrics", activity="restart", cause="webhook"}', values: 0x2 stale _x16 1200x20 stale}
      - {series: 'coffer_failing_since_timestamp_seconds{job="coffer-restarter-metrics", activity="restart-watch", cause="unauthorized"}', values: 0x2 stale _x16 1200x20 stale}
      - {series: 'coffer_failing_since_timestamp_seconds{job="coffer-restarter-metrics", activity="restart-round", cause="server-error"}', values: 0x2 stale _x16 1200x20 stale}
      - {series: 'coffer_failing_since_timestamp_seconds{job="coffer-key-manager-metrics", activity="key-rotation", cause="forbidden"}', values: 0x2 stale _x16 1200x20 stale}
      - {series: 'coffer_failing_since_timestamp_seconds{job="coffer-key-agent-metrics", activity="key-rotation", cause="unreachable"}', values: 0x2 stale _x16 1200x20 stale}
      - {series: 'coffer_failing_since_timestamp_seconds{job="coffer-sync-metrics", activity="replication", cause="other"}', values: 0x2 stale _x16 1200x20 stale}
      - {series: 'coffer_health_check_failing{job="coffer-metrics", check="watch/secrets"}', values: 1x2 0x16 1x20 0}
      - {series: 'externalsecret_status_condition{job="coffer-metrics", condition="Ready", status="False"}', values: 1x2 0x16 1x20 0}
      - {series: 'secretstore_status_condition{job="coffer-metrics", condition="Ready", status="False"}', values: 1x2 0x16 1x20 0}
      - {series: 'coffer_restart_workload_phase{job="coffer-restarter-metrics", phase="blocked"}', values: 1x2 0x16 1x20 0}
    promql_expr_test:
      - {expr: 'max_over_time(ALERTS{alertstate="firing", alertname!~".*Down|.*Incomplete"}[30m])', eval_time: 25m, exp_samples: []}
      - expr: count by (alertname, activity, cause) (ALERTS{alertstate="firing", alertname!~".*Down|.*Incomplete"})
        eval_time: 36m
        exp_samples:
          - {labels: '{alertname="CofferOperatorFailing", activity="watch", cause="throttled"}', value: 1}
          - {labels: '{alertname="CofferOperatorFailing", activity="watch", cause="unreachable"}', value: 1}
          - {labels: '{alertname="CofferOperatorFailing", activity="lease", cause="forbidden"}', value: 1}
          - {labels: '{alertname="CofferOperatorFailing", activity="standby-check", cause="certificate"}', value: 1}
          - {labels: '{alertname="CofferOperatorFailing", activity="update", cause="webhook"}', value: 1}
          - {labels: '{alertname="CofferOperatorFailing", activity="renewal", cause="other"}', value: 1}
          - {labels: '{alertname="CofferCertControllerFailing", activity="webhook-setup", cause="other"}', value: 1}
          - {labels: '{alertname="CofferMonitorFailing", activity="watch", cause="server-error"}', value: 1}
          - {labels: '{alertname="CofferRestarterFailing", activity="restart", cause="webhook"}', value: 1}
          - {labels: '{alertname="CofferRestarterFailing", activity="restart-watch", cause="unauthorized"}', value: 1}
          - {labels: '{alertname="CofferRestarterFailing", activity="restart-round", cause="server-error"}', value: 1}
          - {labels: '{alertname="CofferKeyManagerFailing", activity="key-rotation", cause="forbidden"}', value: 1}
          - {labels: '{alertname="CofferKeyAgentFailing", activity="key-rotation", cause="unreachable"}', value: 1}
          - {labels: '{alertname="CofferReplicatorFailing", activity="replication", cause="other"}', value: 1}
          - {labels: '{alertname="CofferOperatorUnhealthy"}', value: 1}
          - {labels: '{alertname="CofferExternalSecretNotReady"}', value: 1}
          - {labels: '{alertname="CofferSecretStoreNotReady"}', value: 1}
          - {labels: '{alertname="CofferRestartBlocked"}', value: 1}
      - {expr: 'ALERTS{alertstate="firing", alertname!~".*Down|.*Incomplete"}', eval_time: 42m, exp_samples: []}

  - name: a new cause does not restart the five minutes
    interval: 1m
    input_series:
      - {series: 'coffer_failing_since_timestamp_seconds{job="coffer-metrics", activity="watch", cause="unreachable"}', values: 0x4 stale}
      - {series: 'coffer_failing_since_timestamp_seconds{job="coffer-metrics", activity="watch", cause="throttled"}', values: _x5 0x5}
    alert_rule_test:
      - alertname: CofferOperatorFailing
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, activity: watch, cause: throttled}
            exp_annotations:
              summary: The operator's watch has been failing for five minutes (throttled). Its log has the error.
              description: |-
                Read the error in the operator's log, and repair what it names, such as the network, a certificate or a permission.
                The operator retries by itself, so it needs no restart.
                For each activity and cause, see docs/troubleshooting.md#outages.
