# S3 clients connect to 127.0.0.1:9001, 9002 and so on. First create the master key:
#   openssl rand -hex 32 > cluster/deploy/secrets/s3-master-key
# `keymesh s3 add-key` in a node's container then prints an access key.

x-node: &node
  environment:
    KEYMESH_S3: 0.0.0.0:9000
    KEYMESH_S3_MASTER_KEY_FILE: /run/secrets/s3-master-key
  secrets: [s3-master-key]

services:
  node-1: { <<: *node, ports: ["127.0.0.1:9001:9000"] }
  node-2: { <<: *node, ports: ["127.0.0.1:9002:9000"] }
  node-3: { <<: *node, ports: ["127.0.0.1:9003:9000"] }
  node-4: { <<: *node, ports: ["127.0.0.1:9004:9000"] }

secrets:
  s3-master-key:
    file: secrets/s3-master-key
