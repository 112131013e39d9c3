# Writes a backup every hour to the volume `backups`, and keeps 48. Copy them to another machine.
# In the container, `ls /var/backups/keymesh` lists them and `keymesh restore FILE` restores one.

services:
  backup:
    image: keymesh
    pull_policy: never
    command: [backup, --every, 1h, --full-every, 1d, --keep, "48", /var/backups/keymesh]
    environment:
      KEYMESH_CLUSTER_KEY_FILE: /run/secrets/cluster-key
      KEYMESH_SEED: node-1:7101,node-2:7101,node-3:7101
    secrets: [cluster-key]
    volumes: ["backups:/var/backups/keymesh", /tmp]
    # The check of the image looks for a node.
    healthcheck: { disable: true }
    init: true
    restart: unless-stopped
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]

volumes:
  backups:
