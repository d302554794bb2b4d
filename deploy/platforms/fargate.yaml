# Values of Coffer's chart for EKS on Fargate, which sizes the machine of each pod by its requests.
resources: &large
  requests: {cpu: 250m, memory: 768Mi}
webhook:
  # A pod shares its address with its kubelet, which has port 10250.
  port: 9443
monitor:
  resources: *large
restarter:
  resources: *large
