//! Every flag of kube-apiserver 1.37, including those that its `--help` hides.

use super::Treatment::{self, Honoured, Ignored, Only, Rejected};

/// Treatments and their flags. A trailing `?` marks a boolean flag that is not honoured.
pub(super) const FLAGS: &[(Treatment, &str)] = &[
    (
        Honoured("serving"),
        "advertise-address bind-address disable-http2-serving endpoint-reconciler-type external-hostname
        max-mutating-requests-inflight max-requests-inflight request-timeout secure-port
        service-cluster-ip-range shutdown-delay-duration strict-transport-security-directives tls-cert-file
        tls-cipher-suites tls-curve-preferences tls-min-version tls-private-key-file",
    ),
    (
        Honoured("storage"),
        "encryption-provider-config encryption-provider-config-automatic-reload etcd-cafile etcd-certfile
        etcd-compaction-interval etcd-healthcheck-timeout etcd-keyfile etcd-prefix etcd-readycheck-timeout
        etcd-servers etcd-servers-overrides event-ttl lease-reuse-duration-seconds storage-backend
        storage-media-type",
    ),
    (
        Honoured("authentication"),
        "anonymous-auth api-audiences authentication-config authentication-token-webhook-cache-ttl
        authentication-token-webhook-config-file authentication-token-webhook-version client-ca-file
        enable-bootstrap-token-auth oidc-ca-file oidc-client-id oidc-groups-claim oidc-groups-prefix
        oidc-issuer-url oidc-required-claim oidc-signing-algs oidc-username-claim oidc-username-prefix
        requestheader-allowed-names requestheader-client-ca-file requestheader-extra-headers-prefix
        requestheader-group-headers requestheader-uid-headers requestheader-username-headers
        service-account-extend-token-expiration service-account-issuer service-account-jwks-uri
        service-account-key-file service-account-max-token-expiration
        service-account-signing-key-file token-auth-file",
    ),
    (
        Honoured("authorization"),
        "authorization-config authorization-mode authorization-policy-file
        authorization-webhook-cache-authorized-ttl authorization-webhook-cache-unauthorized-ttl
        authorization-webhook-config-file authorization-webhook-version",
    ),
    (
        Honoured("admission"),
        "admission-control-config-file allow-privileged disable-admission-plugins enable-admission-plugins",
    ),
    (
        Honoured("audit log"),
        "audit-log-compress audit-log-maxage audit-log-maxbackup audit-log-maxsize audit-log-path
        audit-policy-file",
    ),
    (
        Honoured("kubelets"),
        "kubelet-certificate-authority kubelet-client-certificate kubelet-client-key
        kubelet-preferred-address-types",
    ),
    (Honoured("read unless --tls-cert-file is set; no certificate is generated"), "cert-dir"),
    (Honoured("process"), "help v version"),
    (Honoured("always on; `false` is ignored with a warning"), "service-account-lookup"),
    (
        Honoured("KMSv1 only; enabling another gate is ignored, and disabling one is rejected"),
        "feature-gates",
    ),
    (
        Honoured("direct connections only; a file that names a proxy is rejected"),
        "egress-selector-config-file",
    ),
    (Ignored("there are no profiling endpoints"), "contention-profiling? debug-socket-path profiling?"),
    (Ignored("there is no /logs endpoint"), "enable-logs-handler?"),
    (Ignored("the file is validated, but no traces are sent"), "tracing-config-file"),
    (
        Ignored("API aggregation is not implemented"),
        "aggregator-reject-forwarding-redirect? enable-aggregator-routing? proxy-client-cert-file
        proxy-client-key-file",
    ),
    (
        Ignored("requests are not proxied to other API servers"),
        "peer-advertise-ip peer-advertise-port peer-ca-file",
    ),
    (Ignored("only the limits on requests in flight apply"), "enable-priority-and-fairness?"),
    (Ignored("cross-origin requests are never allowed"), "cors-allowed-origins"),
    (
        Ignored("connection settings are fixed"),
        "goaway-chance http2-max-streams-per-connection kubelet-timeout max-connection-bytes-per-sec
        min-request-timeout permit-address-sharing? permit-port-sharing?",
    ),
    (
        Ignored("start-up and shutdown timeouts are fixed"),
        "livez-grace-period shutdown-send-retry-after?
        shutdown-watch-termination-grace-period storage-initialization-timeout",
    ),
    (Ignored("the watch cache is always on"), "default-watch-cache-size watch-cache? watch-cache-sizes"),
    (Ignored("the number of workers is fixed"), "delete-collection-workers"),
    (
        Ignored("the default toleration is always 300 seconds"),
        "default-not-ready-toleration-seconds default-unreachable-toleration-seconds",
    ),
    (Ignored("the port comes from the Node's status"), "kubelet-port kubelet-read-only-port"),
    (Ignored("the kubernetes Service is created without a node port"), "kubernetes-service-node-port"),
    (Ignored("API servers are counted by their leases"), "apiserver-count"),
    (
        Ignored("coordinated leader election is not implemented"),
        "coordinated-leadership-lease-duration coordinated-leadership-renew-deadline
        coordinated-leadership-retry-period",
    ),
    (
        Ignored("the API is always that of 1.37"),
        "emulation-forward-compatible? min-compatibility-version runtime-config-emulation-forward-compatible?",
    ),
    (
        Ignored("metrics are not configurable"),
        "allow-metric-labels allow-metric-labels-manifest disabled-metrics etcd-count-metric-poll-period
        etcd-db-metric-poll-interval show-hidden-metrics-for-version",
    ),
    (
        Ignored("logs are unbuffered text on standard error; COFFER_LOG sets levels by module"),
        "log-flush-frequency log-json-info-buffer-size log-json-split-stream? log-text-info-buffer-size
        log-text-split-stream? logging-format vmodule",
    ),
    (
        Ignored("audit events have no bodies and are written one by one"),
        "audit-log-batch-buffer-size audit-log-batch-max-size audit-log-batch-max-wait
        audit-log-batch-throttle-burst audit-log-batch-throttle-enable? audit-log-batch-throttle-qps
        audit-log-truncate-enabled? audit-log-truncate-max-batch-size audit-log-truncate-max-event-size",
    ),
    (
        Ignored("there is no audit webhook"),
        "audit-webhook-batch-buffer-size audit-webhook-batch-initial-backoff audit-webhook-batch-max-size
        audit-webhook-batch-max-wait audit-webhook-batch-throttle-burst audit-webhook-batch-throttle-enable?
        audit-webhook-batch-throttle-qps audit-webhook-initial-backoff audit-webhook-mode
        audit-webhook-truncate-enabled? audit-webhook-truncate-max-batch-size
        audit-webhook-truncate-max-event-size audit-webhook-version",
    ),
    (Only(&["json"], "audit events are always JSON"), "audit-log-format"),
    (Only(&["audit.k8s.io/v1"], "audit events are always audit.k8s.io/v1"), "audit-log-version"),
    (
        Only(
            &["blocking", "batch"],
            "audit writes always block, and a failed write does not fail the request",
        ),
        "audit-log-mode",
    ),
    (
        Only(
            &["true"],
            "deletions always honour their propagation policy; --controllers turns off the collector",
        ),
        "enable-garbage-collector?",
    ),
    (Only(&["1.37", "kube=1.37"], "the API is always that of 1.37"), "emulated-version"),
    (Only(&["30000-32767"], "the range of node ports is fixed"), "service-node-port-range"),
    (Only(&["NAME=true"], "the set of served APIs is fixed"), "runtime-config"),
    (Rejected("use --enable-admission-plugins and --disable-admission-plugins"), "admission-control"),
    (Rejected("audit events would be lost; use --audit-log-path"), "audit-webhook-config-file"),
    (
        Rejected("external signers are not implemented; use --service-account-signing-key-file"),
        "service-account-signing-endpoint",
    ),
    (
        Rejected("clients would get the wrong certificate; add the names to --tls-cert-file"),
        "tls-sni-cert-key",
    ),
];
