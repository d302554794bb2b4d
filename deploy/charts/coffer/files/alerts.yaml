# Prometheus rules, one group for each component. The jobs are those of a release named coffer.
# Unless honorLabels is set, Prometheus moves an object's namespace to exported_namespace; label_replace moves it back.
# An alert's summary is its meaning and its description is its remedy. docs/reference/alerts.md is generated from both.
groups:
  - name: coffer
    rules:
      - alert: CofferOperatorFailing
        expr: time() - min by (activity, cause) (coffer_failing_since_timestamp_seconds{job="coffer-metrics", activity!~"restart.*"}) > 300
        labels: {severity: warning}
        annotations:
          summary: The operator's {{ $labels.activity }} has been failing for five minutes ({{ $labels.cause }}). Its log has the error.
          description: |-
            Read the error in the operator's log, and repair what it names, such as the network, a certificate or a permission.
            The operator retries by itself, so it needs no restart.
            For each activity and cause, see docs/troubleshooting.md#outages.
      - alert: CofferOperatorDown
        expr: absent(up{job="coffer-metrics"} == 1)
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: No operator is running, so no Secret is refreshed.
          description: |-
            Run `kubectl describe pods -A -l app.kubernetes.io/name=coffer`, and repair what keeps the pods from running.
            If they run, check that Prometheus scrapes them.
            The Secrets keep their values meanwhile, but a credential that expires is neither renewed nor replaced.
      - alert: CofferOperatorUnhealthy
        expr: max by (check) (coffer_health_check_failing{job="coffer-metrics"}) == 1
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: The operator's check {{ $labels.check }} fails. Its log names the cause.
          description: |-
            For `caches`, `watch` and `lease`, install the CRDs or grant the permission that the operator's log names, and check the API server.
            For `standby-check`, check the API server.
            A failing `task` or `queue` is a bug, for which the kubelet restarts the operator; report it with the log.
            For each check, see docs/syncing/operator-limits.md#probes.
      - alert: CofferExternalSecretNotReady
        expr: >-
          max by (namespace, name) (label_replace(
          externalsecret_status_condition{job="coffer-metrics", condition="Ready", status="False"},
          "namespace", "$1", "exported_namespace", "(.+)")) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: ExternalSecret {{ $labels.namespace }}/{{ $labels.name }} does not sync. Its events name the cause.
          description: |-
            Run `coffer check -n {{ $labels.namespace }}`, which names the cause and its fix.
            After you have corrected the store, `coffer refresh -n {{ $labels.namespace }} es/{{ $labels.name }}` syncs at once; it also replaces generated values.
            If the operator holds the write on purpose, see docs/syncing/operator.md#when-it-waits.
      - alert: CofferPushSecretNotReady
        expr: >-
          max by (namespace, name) (label_replace(
          pushsecret_status_condition{job="coffer-metrics", condition="Ready", status="False"},
          "namespace", "$1", "exported_namespace", "(.+)")) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: PushSecret {{ $labels.namespace }}/{{ $labels.name }} does not sync. Its events name the cause.
          description: |-
            Run `kubectl describe -n {{ $labels.namespace }} pushsecret/{{ $labels.name }}`, and correct what the Ready condition names.
            If the operator holds the write on purpose, see docs/syncing/push-secrets.md#when-a-push-waits.
      - alert: CofferSecretStoreNotReady
        expr: >-
          max by (namespace, name) (label_replace(
          secretstore_status_condition{job="coffer-metrics", condition="Ready", status="False"},
          "namespace", "$1", "exported_namespace", "(.+)")) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: SecretStore {{ $labels.namespace }}/{{ $labels.name }} is not ready. Run coffer store check.
          description: |-
            Run `coffer store check -n {{ $labels.namespace }} secretstore/{{ $labels.name }}`, which names the step that fails and its fix.
            It connects from your machine, so if it passes, read the operator's error with `kubectl describe -n {{ $labels.namespace }} secretstore/{{ $labels.name }}`.
            For the steps, see docs/providers/README.md#check-a-store.
      - alert: CofferClusterSecretStoreNotReady
        expr: max by (name) (clustersecretstore_status_condition{job="coffer-metrics", condition="Ready", status="False"}) == 1
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: ClusterSecretStore {{ $labels.name }} is not ready. Run coffer store check.
          description: |-
            Run `coffer store check clustersecretstore/{{ $labels.name }}`, which names the step that fails and its fix.
            It connects from your machine, so if it passes, read the operator's error with `kubectl describe clustersecretstore/{{ $labels.name }}`.
            For the steps, see docs/providers/README.md#check-a-store.
      - alert: CofferRotationStuck
        expr: >-
          max by (namespace, name) (label_replace(
          coffer_rotation_stuck{job="coffer-metrics"},
          "namespace", "$1", "exported_namespace", "(.+)")) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The rotation of ExternalSecret {{ $labels.namespace }}/{{ $labels.name }} needs a person. Run coffer rotate --status.
          description: |-
            Run `coffer rotate -n {{ $labels.namespace }} es/{{ $labels.name }} --status`, and repair the cause that it names.
            If workloads fail with the new value, go back with `coffer rotate -n {{ $labels.namespace }} es/{{ $labels.name }} --undo --wait`.
            For each reason, see docs/reference/rotations.md#conditions.
      - alert: CofferRotationSlow
        expr: >-
          time() - max by (namespace, name) (label_replace(
          coffer_rotation_start_timestamp_seconds{job="coffer-metrics"},
          "namespace", "$1", "exported_namespace", "(.+)")) > 3600
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The rotation of ExternalSecret {{ $labels.namespace }}/{{ $labels.name }} has lasted for an hour. Run coffer rotate --status.
          description: |-
            Run `coffer rotate -n {{ $labels.namespace }} es/{{ $labels.name }} --status`, which names what the rotation waits for.
            A running Job or a closed restart window needs only time, whereas a copy of the old value may need your correction.
            For each obstacle, see docs/rotation/rotate.md#when-it-waits.
      - alert: CofferRotationOverdue
        expr: >-
          time() - max by (namespace, name) (label_replace(
          coffer_rotation_next_timestamp_seconds{job="coffer-metrics"},
          "namespace", "$1", "exported_namespace", "(.+)")) > 3600
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The rotation of ExternalSecret {{ $labels.namespace }}/{{ $labels.name }} was due over an hour ago. Run coffer rotate --status.
          description: |-
            Run `coffer rotate -n {{ $labels.namespace }} es/{{ $labels.name }} --status`.
            If an earlier rotation is unfinished, remove its obstacle, because the next one waits for it.
            Otherwise, `kubectl describe -n {{ $labels.namespace }} externalsecret/{{ $labels.name }}` says why the refresh does not deliver a new value.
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
          description: |-
            Run `kubectl describe -n {{ $labels.namespace }} externalsecret/{{ $labels.name }}`.
            If the server rejects the credential, correct it in the store or on the server, or replace a generated one with `coffer rotate -n {{ $labels.namespace }} es/{{ $labels.name }}`.
            Otherwise, check that the operator can reach the server.
            The alert assumes a `--login-check-interval` of less than an hour, and needs one successful login since the operator started.
            For the checks, see docs/reference/rotations.md#checks-and-surveys.
      - alert: CofferCredentialAbandoned
        expr: time() - max(max_over_time(coffer_credential_abandoned_timestamp_seconds{job="coffer-metrics"}[1d])) < 86400
        labels: {severity: warning}
        annotations:
          summary: A credential may be valid although its record is gone. The event CredentialAbandoned and the operator's log name it.
          description: |-
            Find the credential with `kubectl get events -A --field-selector reason=CredentialAbandoned`, or in the operator's log if the event has expired.
            Revoke it at its server once nothing uses it.
            The alert ends after a day, whether or not you have done so.
            For the exceptions, see docs/rotation/runbooks.md#abandoned-credentials.
      - alert: CofferCredentialHeld
        expr: >-
          max by (namespace, name) (label_replace(
          coffer_credential_held{job="coffer-metrics"},
          "namespace", "$1", "exported_namespace", "(.+)")) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The credential of GeneratorState {{ $labels.namespace }}/{{ $labels.name }} is replaced or about to end, but a running process or a copy may hold it. Run coffer check.
          description: |-
            Run `coffer check -n {{ $labels.namespace }}`, which names the holder, and the end of a lease.
            Update the copy, or restart the pod. If nothing has replaced a lease, refresh it first. To have Coffer restart pods, turn rotations on for the namespace, and annotate the ExternalSecret with `coffer.dev/retire: when-unused`.
            To revoke the credential anyway, set `spec.garbageCollectionDeadline` of the GeneratorState to a past time.
            For the rule, see docs/reference/rotations.md#tokens-without-a-rotation.
      - alert: CofferLeftoverOverdue
        expr: >-
          max by (namespace, name) (label_replace(
          coffer_credential_leftovers{job="coffer-metrics", overdue="true"},
          "namespace", "$1", "exported_namespace", "(.+)")) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The server of GeneratorState {{ $labels.namespace }}/{{ $labels.name }} has a login that no cluster keeps. Run coffer rotate --status.
          description: |-
            Run `coffer rotate -n {{ $labels.namespace }} --status`, which lists the login with its ExternalSecret.
            The same command with that ExternalSecret, as `es/` and its name, prints the `--revoke-leftover` command that disables the login.
            Make sure that nothing uses the login, and run that command.
            For how such a login arises, see docs/rotation/runbooks.md#leftovers.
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
          description: |-
            Half of the time from the start of the rotation to that expiry has passed, and the holders will fail when it ends.
            Run `coffer rotate -n {{ $labels.namespace }} es/{{ $labels.name }} --status`, and restart or correct the holder that it names.
            If a GeneratorState has the event `RenewalFailed`, also repair the renewal; see docs/reference/rotations.md#leases.

  - name: coffer-webhook
    rules:
      - alert: CofferWebhookDown
        expr: absent(up{job="coffer-webhook-metrics"} == 1)
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: No webhook is running. With failurePolicy Fail, no ExternalSecret or store can be changed.
          description: |-
            Run `kubectl describe pods -A -l app.kubernetes.io/name=coffer-webhook`, and repair what keeps the pods from running.
            If they run, check that Prometheus scrapes them.
            A webhook without a valid certificate exits after two minutes, so also check the certcontroller or whatever else issues it.
            For both, see docs/start/helm.md#the-webhook-and-the-certcontroller.

  - name: coffer-cert-controller
    rules:
      - alert: CofferCertControllerFailing
        expr: time() - min by (activity, cause) (coffer_failing_since_timestamp_seconds{job="coffer-cert-controller-metrics"}) > 300
        labels: {severity: warning}
        annotations:
          summary: The certcontroller's {{ $labels.activity }} has been failing for five minutes ({{ $labels.cause }}). Its log has the error.
          description: |-
            Read the error in the certcontroller's log, and repair what it names, such as the network, a certificate or a permission.
            The certcontroller retries by itself, so it needs no restart.
            For each activity and cause, see docs/troubleshooting.md#outages.

  - name: coffer-monitor
    rules:
      - alert: CofferMonitorFailing
        expr: time() - min by (activity, cause) (coffer_failing_since_timestamp_seconds{job="coffer-monitor-metrics"}) > 300
        labels: {severity: warning}
        annotations:
          summary: The monitor's {{ $labels.activity }} has been failing for five minutes ({{ $labels.cause }}). Its log has the error.
          description: |-
            Read the error in the monitor's log, and repair what it names, such as the network, a certificate or a permission.
            The monitor retries by itself, so it needs no restart.
            For each activity and cause, see docs/troubleshooting.md#outages.
      - alert: CofferMonitorIncomplete
        expr: absent(coffer_monitor_complete{job="coffer-monitor-metrics"} == 1)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: No monitor has all its watches, so problems go unnoticed. Its log names the cause.
          description: |-
            If the monitor runs, grant `list` and `watch` on the resource that its log names, or check the API server.
            Otherwise, run `kubectl describe pods -A -l app.kubernetes.io/name=coffer-monitor`, and repair what keeps the pods from running.
            For the effects, see docs/rotation/monitor.md#watches.
      - alert: CofferMonitorOverflow
        expr: max(coffer_monitor_omitted{job="coffer-monitor-metrics", kind="secrets"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: More Secrets need attention than --max-secrets allows, so some have no alert. Run coffer trace -A.
          description: |-
            Run `coffer trace -A`, which lists them all, and look for a common cause, such as a store that is down.
            If so many are normal for your cluster, raise `monitor.extraArgs.max-secrets`, which defaults to 1,000.
      # A monitor that has restarted knows only that the pods are possibly stale, so the alert remembers it.
      - alert: CofferRotationUnfinished
        expr: >-
          max by (namespace, secret) (label_replace(
          max_over_time(coffer_monitor_secret_consumers{job="coffer-monitor-metrics", state="stale"}[5m])
          or (max_over_time(coffer_monitor_secret_consumers{job="coffer-monitor-metrics", state="failing"}[5m])
          and on (namespace, exported_namespace, secret)
          max_over_time(coffer_monitor_secret_consumers{job="coffer-monitor-metrics", state="stale"}[1h])),
          "namespace", "$1", "exported_namespace", "(.+)")) > 0
          or (max by (namespace, secret) (max_over_time(ALERTS{alertname="CofferRotationUnfinished"}[5m]))
          and on (namespace, secret) label_replace(
          coffer_monitor_secret_consumers{job="coffer-monitor-metrics", state="possiblyStale"},
          "namespace", "$1", "exported_namespace", "(.+)"))
          or (max by (namespace, secret) (max_over_time(ALERTS{alertname="CofferRotationUnfinished"}[5m]))
          unless on () coffer_monitor_complete{job="coffer-monitor-metrics"} == 1)
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: Pods still hold an old value of Secret {{ $labels.namespace }}/{{ $labels.secret }}. Run coffer trace.
          description: |-
            Run `coffer trace -n {{ $labels.namespace }} secret/{{ $labels.secret }}`, which names the pods.
            `coffer restart -n {{ $labels.namespace }} secret/{{ $labels.secret }}` restarts their workloads, one at a time.
            Keep the old value valid until then; see docs/rotation/trace.md#finish-a-rotation.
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
          description: |-
            Run `coffer trace -n {{ $labels.namespace }} secret/{{ $labels.secret }}`, which names the pods and their failure.
            If they have failed since the value changed, correct the value, or undo its rotation with `coffer rotate -n {{ $labels.namespace }} secret/{{ $labels.secret }} --undo --wait`.
            The alert also fires for failures that have nothing to do with the Secret, so read the pods' logs first.
      - alert: CofferSecretMissing
        expr: >-
          max by (namespace, secret) (label_replace(
          coffer_monitor_secret_missing{job="coffer-monitor-metrics"},
          "namespace", "$1", "exported_namespace", "(.+)")) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Secret {{ $labels.namespace }}/{{ $labels.secret }} or one of its keys is required and does not exist.
          description: |-
            Run `coffer trace -n {{ $labels.namespace }} secret/{{ $labels.secret }}`, which names what requires it.
            Create the Secret or the key, or correct the reference.
            If an ExternalSecret should write it, `coffer check -n {{ $labels.namespace }}` says why it does not.
      - alert: CofferSecretNotSynced
        expr: >-
          max by (namespace, secret) (label_replace(
          coffer_monitor_secret_sync_problem{job="coffer-monitor-metrics"},
          "namespace", "$1", "exported_namespace", "(.+)")) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Secret {{ $labels.namespace }}/{{ $labels.secret }} is not in sync with its ExternalSecret. Run coffer trace.
          description: |-
            Run `coffer trace -n {{ $labels.namespace }} secret/{{ $labels.secret }}`, which names the cause and the next command.
            If you have deleted its ExternalSecret on purpose, remove the Secret's annotation `reconcile.external-secrets.io/data-hash`.
            For what counts as a sync problem, see docs/rotation/monitor.md#alerts.
      - alert: CofferCertificateExpiring
        expr: >-
          max by (namespace, secret) (label_replace(
          coffer_monitor_secret_expiry_timestamp_seconds{job="coffer-monitor-metrics"},
          "namespace", "$1", "exported_namespace", "(.+)")) - time() < 7 * 86400
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The certificate in Secret {{ $labels.namespace }}/{{ $labels.secret }} expires within a week, or has expired.
          description: |-
            Renew the certificate at its source, which `coffer trace -n {{ $labels.namespace }} secret/{{ $labels.secret }}` shows.
            If an ExternalSecret delivers it, then run `coffer refresh -n {{ $labels.namespace }} secret/{{ $labels.secret }}`.
            If the pods read it only when they start, also run `coffer restart -n {{ $labels.namespace }} secret/{{ $labels.secret }} --files-read-once`.
      - alert: CofferCredentialExpiring
        expr: >-
          max by (namespace, secret) (label_replace(
          coffer_monitor_secret_credential_expiry_timestamp_seconds{job="coffer-monitor-metrics"},
          "namespace", "$1", "exported_namespace", "(.+)")) - time() < 7 * 86400
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: A token, kubeconfig or certificate in Secret {{ $labels.namespace }}/{{ $labels.secret }} expires within a week, or has expired.
          description: |-
            Run `coffer credentials -n {{ $labels.namespace }}`, which names the key, its source and its workloads.
            Replace the value at that source, and then run `coffer restart -n {{ $labels.namespace }} secret/{{ $labels.secret }} --files-read-once`.
      - alert: CofferCredentialReplacementDue
        expr: >-
          max by (namespace, secret) (label_replace(
          coffer_monitor_secret_replace_by_timestamp_seconds{job="coffer-monitor-metrics"},
          "namespace", "$1", "exported_namespace", "(.+)")) - time() < 7 * 86400
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: A credential in Secret {{ $labels.namespace }}/{{ $labels.secret }} is due for replacement within a week, or overdue.
          description: |-
            Run `coffer credentials -n {{ $labels.namespace }}`, which names the key, its source and its workloads.
            Replace the value at that source, and then run `coffer restart -n {{ $labels.namespace }} secret/{{ $labels.secret }} --files-read-once`.
            If the Secret's annotation `coffer.dev/replace-by` is a date, set the next one.
      - alert: CofferCredentialExpiryUnknown
        expr: >-
          max by (namespace, secret) (label_replace(
          coffer_monitor_secret_credential_expiry_unknown{job="coffer-monitor-metrics"},
          "namespace", "$1", "exported_namespace", "(.+)")) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The expiry of a credential in Secret {{ $labels.namespace }}/{{ $labels.secret }} is unknown, so no alert would precede it.
          description: |-
            Run `coffer credentials -n {{ $labels.namespace }}`, which names the key and the cause.
            For each cause and its remedy, see docs/rotation/credentials.md#unknown-expiry.

  # An operator with --enable-restarts has these too, under its own job.
  - name: coffer-restarter
    rules:
      - alert: CofferRestarterFailing
        expr: time() - min by (activity, cause) (coffer_failing_since_timestamp_seconds{job="coffer-restarter-metrics", activity=~"restart.*|lease"}) > 300
        labels: {severity: warning}
        annotations:
          summary: The restarter's {{ $labels.activity }} has been failing for five minutes ({{ $labels.cause }}). Its log has the error.
          description: |-
            Read the error in the restarter's log, and repair what it names, such as the network, a certificate or a permission.
            The restarter retries by itself, so it needs no restart.
            For each activity and cause, see docs/troubleshooting.md#outages.
      - alert: CofferRestartHalted
        expr: >-
          max by (namespace, input) (label_replace(
          coffer_restart_halted{job="coffer-restarter-metrics"},
          "namespace", "$1", "exported_namespace", "(.+)")) == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: A restart for {{ $labels.input }} in {{ $labels.namespace }} failed, so its other workloads keep the old value. Run coffer restart -n {{ $labels.namespace }} --status.
          description: |-
            Run `coffer restart -n {{ $labels.namespace }} --status`, which names the workload that has failed.
            If the value is wrong, correct it; the restarts also continue when that workload recovers.
            If the value is right and the workload is broken or gone, run the printed `--exclude` command.
            For the phases, see docs/rotation/restarts.md#when-a-restart-waits.
      - alert: CofferRestartBlocked
        expr: >-
          max by (namespace, workload) (label_replace(
          coffer_restart_workload_phase{job="coffer-restarter-metrics", phase="blocked"},
          "namespace", "$1", "exported_namespace", "(.+)")) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The restart of {{ $labels.workload }} in {{ $labels.namespace }} cannot finish. Run coffer restart -n {{ $labels.namespace }} --status.
          description: |-
            Run `coffer restart -n {{ $labels.namespace }} --status`, and remove the cause that it names, such as a disruption budget or a stalled rollout.
            For the causes, see docs/rotation/restarts.md#when-a-restart-waits.
      - alert: CofferRestartWatchFailing
        expr: min by (resource) (coffer_restart_watch_current{job="coffer-restarter-metrics"}) == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Automatic restarts cannot watch {{ $labels.resource }}, so they miss changes. The log names the cause.
          description: |-
            Read the error in the log of the restarter, or of the operator if that runs the restarts.
            Grant `list` and `watch` on the resource, or check the API server; the watch then resumes by itself.
      - alert: CofferRestartsDown
        expr: absent(coffer_restart_watch_current{job="coffer-restarter-metrics"})
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: No replica runs automatic restarts.
          description: |-
            Run `kubectl describe pods -A -l app.kubernetes.io/name=coffer-restarter`, and repair what keeps the pods from running.
            If the operator runs the restarts, look at its pods instead.
            If they run, check that Prometheus scrapes them.
            Meanwhile, `coffer restart -A --dry-run` lists the workloads that have an old value.

  - name: coffer-key-manager
    rules:
      - alert: CofferKeyManagerFailing
        expr: time() - min by (activity, cause) (coffer_failing_since_timestamp_seconds{job="coffer-key-manager-metrics"}) > 300
        labels: {severity: warning}
        annotations:
          summary: The key manager's {{ $labels.activity }} has been failing for five minutes ({{ $labels.cause }}). Its log has the error.
          description: |-
            Read the error in the key manager's log, and repair what it names, such as the network, a certificate or a permission.
            The key manager retries by itself, so it needs no restart.
            For each activity and cause, see docs/troubleshooting.md#outages.
      - alert: CofferKeyManagerDown
        expr: absent(coffer_keys_revision{job="coffer-key-manager-metrics"})
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: No key manager leads, so no key is rotated.
          description: |-
            Run `kubectl describe pods -A -l app.kubernetes.io/name=coffer-key-manager`, and repair what keeps the pods from running.
            If they run, check their log for errors about the Lease, that `coffer keys init` has been run, and that Prometheus scrapes them.
            The API servers keep their keys meanwhile.
      - alert: CofferKeyManagerSilent
        expr: time() - max(coffer_keys_status_timestamp_seconds{job="coffer-key-manager-metrics"}) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The leading key manager has not written its status for ten minutes. Its log has the cause.
          description: |-
            The key manager holds its Lease, but its steps do not finish.
            Read the error in its log, and check its permissions and the API server.
            `coffer keys doctor` tests the whole setup; see docs/encryption/keys.md#check-the-setup.
      - alert: CofferKeyOverdue
        expr: time() - max(coffer_keys_rotation_due_timestamp_seconds{job="coffer-key-manager-metrics"}) > 3600
        labels: {severity: warning}
        annotations:
          summary: The encryption key should have been replaced more than an hour ago. Run coffer keys status.
          description: |-
            Run `coffer keys status`.
            If rotation is paused, run `coffer keys resume`.
            If a key waits for approval, make sure that the Standby has loaded it, and run `coffer keys approve`.
            For any other reason, see docs/encryption/keys.md#problems.
      - alert: CofferKeyRotationProblem
        expr: min by (type, reason) (coffer_keys_condition{job="coffer-key-manager-metrics"}) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Key rotation reports {{ $labels.reason }}. Run coffer keys status.
          description: |-
            Run `coffer keys status`, whose message names the node or the object.
            For the action that each reason needs, see docs/encryption/keys.md#problems.
      - alert: CofferKeysUnsaved
        expr: max(coffer_keys_unsaved{job="coffer-key-manager-metrics"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Backups of etcd need keys that only the nodes have. Set keyAgent.escrowRecipients, or run coffer keys export.
          description: |-
            Set `keyAgent.escrowRecipients` to an age public key, so that each backup carries its keys; see docs/encryption/backups.md#turn-on-escrow.
            Without escrow, run `coffer keys export` on a control-plane node after each rotation; see docs/encryption/backups.md#export-keys-by-hand.

  - name: coffer-key-agent
    rules:
      - alert: CofferKeyAgentFailing
        expr: time() - min by (activity, cause) (coffer_failing_since_timestamp_seconds{job="coffer-key-agent-metrics"}) > 300
        labels: {severity: warning}
        annotations:
          summary: The key agent's {{ $labels.activity }} has been failing for five minutes ({{ $labels.cause }}). Its log has the error.
          description: |-
            Read the error in the key agent's log, and repair what it names, such as the network, a certificate or a permission.
            The key agent retries by itself, so it needs no restart.
            For each activity and cause, see docs/troubleshooting.md#outages.
      - alert: CofferKeysNotLoaded
        expr: min by (pod) (coffer_keys_agent_loaded{job="coffer-key-agent-metrics"}) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The API server of agent {{ $labels.pod }} has not loaded the current keys. Run coffer keys status.
          description: |-
            Run `coffer keys status`, and follow the message of that agent's node.
            Do not restart the API server before you have read it, because a restart can lose a key that is in no file.
            For each reason, see docs/encryption/keys.md#nodes-and-servers.

  - name: coffer-sync
    rules:
      - alert: CofferReplicatorFailing
        expr: time() - min by (activity, cause) (coffer_failing_since_timestamp_seconds{job="coffer-sync-metrics"}) > 300
        labels: {severity: warning}
        annotations:
          summary: The replicator's {{ $labels.activity }} has been failing for five minutes ({{ $labels.cause }}). Its log has the error.
          description: |-
            Read the error in the replicator's log, and repair what it names, such as the network, a certificate or a permission.
            The replicator retries by itself, so it needs no restart.
            For each activity and cause, see docs/troubleshooting.md#outages.
      - alert: CofferReplicatorDown
        expr: absent(coffer_sync_leader{job="coffer-sync-metrics"} == 1)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: No replicator leads, so the Standby falls behind.
          description: |-
            On the Standby, run `kubectl describe pods -A -l app.kubernetes.io/name=coffer-sync`, and repair what keeps the pods from running.
            If they run, check their log for errors about the Lease, and that Prometheus scrapes them.
            A replicator also exits at its start if a rule is invalid, or if its copy needs approval; see docs/encryption/sync.md#approving-a-copy.
      - alert: CofferReplicationLag
        expr: max(coffer_sync_lag_seconds{job="coffer-sync-metrics"}) > 300
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The Standby is more than five minutes behind. Run coffer sync check.
          description: |-
            A failover now would lose the changes that the Standby lacks.
            Read the replicator's log, or run `coffer sync check` with the replicator's etcd, rule and key flags.
            If an etcd is unreachable, repair the connection, and the replicator catches up by itself.
            If a value waits for its key, see docs/encryption/sync.md#holding-values-back.
      - alert: CofferStandbyLacksKey
        expr: max by (reason) (coffer_sync_key_problem{job="coffer-sync-metrics"}) == 1
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: The Standby lacks a key of the Active ({{ $labels.reason }}). Run coffer keys status there.
          description: |-
            Run `coffer keys status` on the Standby.
            Later changes wait behind a value that the Standby cannot decrypt, and follow by themselves once it has the key.
            For the fix of each reason, see docs/encryption/sync.md#holding-values-back.
            The alert also fires if replication waits for something else, such as `ApprovalRequired`, which the replicator's log explains.
      - alert: CofferReplicationRulesInvalid
        expr: max(coffer_sync_rules_invalid{job="coffer-sync-metrics"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The rule ConfigMaps are rejected, and the previous rules still apply. Run coffer sync explain.
          description: |-
            Run `coffer sync explain` on the Standby, which names the invalid line, and correct that ConfigMap in `kube-system`.
            Do so before the replicator restarts, because it does not start with invalid rules.
            For the syntax, see docs/encryption/sync.md#rules.
      - alert: CofferSitesDiffer
        expr: max by (kind) (coffer_sync_differences{job="coffer-sync-metrics"}) > 0
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: The sites have had {{ $labels.kind }} keys for two hours. Run coffer sync check.
          description: |-
            Run `coffer sync check` with the replicator's etcd, rule and key flags, which lists the etcd keys.
            For what to do with each kind of difference, see docs/encryption/sync.md#checking.
            The alert ends after the replicator's next check, by default within an hour.
