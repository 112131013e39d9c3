# After options/backup: makes the backup continuous, and keeps a week. The cluster needs a history:
#   keymesh cluster set history 24h
# To survive the loss of the site, replace the directory below with s3://BUCKET/FOLDER, and put the
# AWS_ variables into cluster/deploy/secrets/aws.env.

services:
  backup:
    command: [backup, --follow, --full-every, 1d, --keep, "7", /var/backups/keymesh/archive]
    #env_file: secrets/aws.env
