# With options/tls: callers need a certificate of the CA in cluster/deploy/secrets/tls/ca.crt.

services:
  node-1: &node
    environment:
      KEYMESH_TLS_CLIENT_CA: /run/secrets/tls/ca.crt
  node-2: *node
  node-3: *node
  node-4: *node
