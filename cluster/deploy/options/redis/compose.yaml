# Redis clients connect to 127.0.0.1:6101, 6102 and so on. Their password is the HTTP token.

x-node: &node
  environment:
    KEYMESH_REDIS: 0.0.0.0:6379

services:
  node-1: { <<: *node, ports: ["127.0.0.1:6101:6379"] }
  node-2: { <<: *node, ports: ["127.0.0.1:6102:6379"] }
  node-3: { <<: *node, ports: ["127.0.0.1:6103:6379"] }
  node-4: { <<: *node, ports: ["127.0.0.1:6104:6379"] }
