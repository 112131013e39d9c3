# Makes this cluster, which must be empty, a standby of another one. See docs/standby.md.
# Never add --yes: a copier that restarts after a promotion must not seal the cluster again.
# Replace source.example with the source's nodes, and save its key as
# cluster/deploy/secrets/source-cluster-key. Remove the service after a promotion.
# With users, use port 7201, and pass admins' tokens with --from-token-file and --token-file.

services:
  standby:
    image: keymesh
    pull_policy: never
    command:
      - standby
      - follow
      - --from=source.example:7101
      - --from-cluster-key-file
      - /run/secrets/source-cluster-key
    environment:
      KEYMESH_CLUSTER_KEY_FILE: /run/secrets/cluster-key
      KEYMESH_SEED: node-1:7101,node-2:7101,node-3:7101
    secrets: [cluster-key, source-cluster-key]
    volumes: [/tmp]
    # The check of the image looks for a node.
    healthcheck: { disable: true }
    init: true
    restart: unless-stopped
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]

secrets:
  source-cluster-key:
    file: secrets/source-cluster-key
