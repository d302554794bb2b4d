# Values of Coffer's chart for OpenShift, which assigns the user and group IDs of each namespace.
global:
  compatibility:
    openshift:
      # The default, auto, does the same, but only if the chart can see the cluster's APIs.
      adaptSecurityContext: force
