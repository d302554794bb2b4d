# Values of Coffer's chart for OpenShift, which assigns the user and group IDs of each namespace.
# The platform manages its own encryption at rest, so leave keyManager, keyAgent and sync off.
# For the APIs that OpenShift adds, see the kinds that cannot be searched in docs/rotation/references.md.
global:
  compatibility:
    openshift:
      # The default, auto, does the same, but only if the chart can see the cluster's APIs.
      adaptSecurityContext: force
