# Values of Coffer's chart for EKS on Fargate, which sizes the machine of each pod by its requests.
# The requests are a starting point; compare them with the memory in BENCHMARKS.md for a cluster of your size.
# The platform manages its own encryption at rest, so leave keyManager, keyAgent and sync off.
# The operator gets an AWS identity only from a role for its ServiceAccount; see docs/providers/aws.md.
resources: &large
  requests: {cpu: 250m, memory: 768Mi}
webhook:
  # A pod shares its address with its kubelet, which has port 10250.
  # The pods' security group has to admit the control plane to this port.
  port: 9443
monitor:
  resources: *large
restarter:
  resources: *large
