# Values of Coffer's chart for GKE Autopilot, which bills 0.5 CPUs and 2 GiB for a container without requests.
# The requests are a starting point; compare them with the memory in BENCHMARKS.md for a cluster of your size.
# The platform manages its own encryption at rest, so leave keyManager, keyAgent and sync off.
resources: &large
  requests: {cpu: 100m, memory: 512Mi}
webhook:
  resources: &small
    requests: {cpu: 50m, memory: 64Mi}
certController:
  resources: *small
monitor:
  resources: *large
restarter:
  resources: *large
onepasswordSDK:
  resources: *small
bitwarden-sdk-server:
  resources:
    requests: {cpu: 50m, memory: 256Mi}
