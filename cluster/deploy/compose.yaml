# A three-node cluster on one Docker host. See docs/deployment.md.
#   docker compose -f cluster/deploy/compose.yaml up --build --wait
#   docker compose -f cluster/deploy/compose.yaml --profile more up --wait       # a fourth joins
# The folder `options` has files to add with another -f.

name: keymesh

x-node: &node
  image: keymesh
  # The image is built by node-1. Never take one of this name from a registry.
  pull_policy: never
  init: true
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  # A node shuts down within 10 s.
  stop_grace_period: 15s
  secrets: [cluster-key, http-token]

x-environment: &environment
  KEYMESH_CLUSTER_KEY_FILE: /run/secrets/cluster-key
  KEYMESH_HTTP_TOKEN_FILE: /run/secrets/http-token
  # Shared by all nodes: the three seeds bootstrap the cluster, and other nodes join it.
  KEYMESH_BOOTSTRAP: auto
  KEYMESH_SEED: node-1:7101,node-2:7101,node-3:7101

# /tmp is a volume, not a tmpfs, because `keymesh restore -` copies a whole backup there.
services:
  node-1:
    <<: *node
    # Only one service may build, because concurrent builds of one tag collide.
    build:
      context: ../..
      dockerfile: cluster/deploy/Dockerfile
    environment:
      <<: *environment
      KEYMESH_ANNOUNCE: node-1:7101
    ports: ["127.0.0.1:7101:7101", "127.0.0.1:7201:7201", "127.0.0.1:8101:8101"]
    volumes: ["node-1:/var/lib/keymesh", /tmp]

  node-2:
    <<: *node
    environment:
      <<: *environment
      KEYMESH_ANNOUNCE: node-2:7101
    ports: ["127.0.0.1:7102:7101", "127.0.0.1:7202:7201", "127.0.0.1:8102:8101"]
    volumes: ["node-2:/var/lib/keymesh", /tmp]

  node-3:
    <<: *node
    environment:
      <<: *environment
      KEYMESH_ANNOUNCE: node-3:7101
    ports: ["127.0.0.1:7103:7101", "127.0.0.1:7203:7201", "127.0.0.1:8103:8101"]
    volumes: ["node-3:/var/lib/keymesh", /tmp]

  node-4:
    <<: *node
    profiles: [more]
    environment:
      <<: *environment
      KEYMESH_ANNOUNCE: node-4:7101
    ports: ["127.0.0.1:7104:7101", "127.0.0.1:7204:7201", "127.0.0.1:8104:8101"]
    volumes: ["node-4:/var/lib/keymesh", /tmp]

volumes:
  node-1:
  node-2:
  node-3:
  node-4:

# Create these files once; see docs/deployment.md.
secrets:
  cluster-key:
    file: secrets/cluster-key
  http-token:
    file: secrets/http-token
