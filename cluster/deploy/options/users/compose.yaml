# With options/backup, for a cluster that has users: the backups use a token, and include the users.
# In a node's container, before `keymesh auth enable`:
#   keymesh role add admin --admin
#   keymesh user add backup --role admin    # save the token as cluster/deploy/secrets/backup.token

services:
  backup:
    environment:
      KEYMESH_TOKEN_FILE: /run/secrets/backup.token
      KEYMESH_SEED: node-1:7201,node-2:7201,node-3:7201
    secrets: [backup.token]

secrets:
  backup.token:
    file: secrets/backup.token
