# Values of Coffer's chart for GKE Autopilot, which bills 0.5 CPUs and 2 GiB for a container without requests.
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
