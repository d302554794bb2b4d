# What `coffer kms-plugin` needs in OpenBao or Vault, for the key "kubernetes" of the engine at "transit".

# The key's versions. This does not reveal the key.
path "transit/keys/kubernetes" {
  capabilities = ["read"]
}

# Do not add "create": the engine would then replace a deleted key with a new one.
path "transit/encrypt/kubernetes" {
  capabilities = ["update"]
}

path "transit/decrypt/kubernetes" {
  capabilities = ["update"]
}

# With these two, the token does not need the default policy.
path "auth/token/lookup-self" {
  capabilities = ["read"]
}

path "auth/token/renew-self" {
  capabilities = ["update"]
}
