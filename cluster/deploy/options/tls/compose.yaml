# TLS for HTTP, Redis and S3. Put tls.crt and tls.key into cluster/deploy/secrets/tls. That folder
# and both files must be readable for the containers' user; the folder above keeps them private.

services:
  node-1: &node
    environment:
      KEYMESH_TLS_CERT: /run/secrets/tls/tls.crt
      KEYMESH_TLS_KEY: /run/secrets/tls/tls.key
    # The folder is mounted, because the mount of a file would not show its replacement.
    volumes: ["./secrets/tls:/run/secrets/tls:ro"]
  node-2: *node
  node-3: *node
  node-4: *node
