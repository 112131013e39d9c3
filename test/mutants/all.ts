import { ACCESS_MUTANTS } from './access.ts'
import { ARCHIVE_MUTANTS } from './archive.ts'
import { AVAILABILITY_MUTANTS } from './availability.ts'
import { BACKUP_MUTANTS } from './backups.ts'
import { BLOCK_MUTANTS } from './blocks.ts'
import { CLIENT_MUTANTS } from './client.ts'
import { COMMIT_ROUND_MUTANTS } from './commit-rounds.ts'
import { COPY_MUTANTS } from './copy.ts'
import { DATE_MUTANTS } from './dates.ts'
import { EXPIRY_MUTANTS } from './expiry.ts'
import { FAILOVER_MUTANTS } from './failover.ts'
import { FEED_MUTANTS } from './feed.ts'
import { FILE_MUTANTS } from './files.ts'
import { HEALTH_MUTANTS } from './health.ts'
import { HISTORY_CHECK_MUTANTS } from './history-checks.ts'
import { HISTORY_COPY_MUTANTS } from './history-copies.ts'
import { HISTORY_LIMIT_MUTANTS } from './history-limits.ts'
import { HTTP_HISTORY_MUTANTS } from './http-history.ts'
import { IDEMPOTENCY_MUTANTS } from './idempotency.ts'
import { INSPECTION_MUTANTS } from './inspection.ts'
import { LEASE_MUTANTS } from './leases.ts'
import { LINK_MUTANTS } from './links.ts'
import { LOCK_MUTANTS } from './locks.ts'
import { LOG_MUTANTS } from './logs.ts'
import { LOST_RECORD_MUTANTS } from './lost-records.ts'
import { MIGRATION_MUTANTS } from './migration.ts'
import { MQTT_MUTANTS } from './mqtt.ts'
import type { Mutant } from './mutant.ts'
import { PLACEMENT_MUTANTS } from './placement.ts'
import { QUEUE_MUTANTS } from './queues.ts'
import { RAFT_MUTANTS } from './raft.ts'
import { RANGE_MUTANTS } from './ranges.ts'
import { READ_MUTANTS } from './reads.ts'
import { REDIS_MUTANTS } from './redis.ts'
import { REDIS_OUTCOME_MUTANTS } from './redis-outcomes.ts'
import { REPAIR_MUTANTS } from './repairs.ts'
import { ROUND_MUTANTS } from './rounds.ts'
import { ROUTING_MUTANTS } from './routing.ts'
import { SCAN_MUTANTS } from './scans.ts'
import { SERVER_MUTANTS } from './server.ts'
import { SHARE_MUTANTS } from './shares.ts'
import { SNAPSHOT_MUTANTS } from './snapshots.ts'
import { SPACE_MUTANTS } from './space.ts'
import { STAMP_MUTANTS } from './stamps.ts'
import { STANDBY_MUTANTS } from './standby.ts'
import { STATE_MUTANTS } from './state.ts'
import { STORAGE_MUTANTS } from './storage.ts'
import { STORED_WATCH_MUTANTS } from './stored-watches.ts'
import { TABLE_MUTANTS } from './tables.ts'
import { TRANSACTION_MUTANTS } from './transactions.ts'
import { UNDO_MUTANTS } from './undo.ts'
import { VALUE_MUTANTS } from './values.ts'
import { WATCH_MUTANTS } from './watches.ts'

/** Sorted by number. */
export const MUTANTS: readonly Mutant[] = [
  ...ACCESS_MUTANTS,
  ...RAFT_MUTANTS,
  ...STORAGE_MUTANTS,
  ...VALUE_MUTANTS,
  ...SPACE_MUTANTS,
  ...REPAIR_MUTANTS,
  ...HISTORY_COPY_MUTANTS,
  ...HISTORY_LIMIT_MUTANTS,
  ...STAMP_MUTANTS,
  ...STATE_MUTANTS,
  ...SCAN_MUTANTS,
  ...BACKUP_MUTANTS,
  ...UNDO_MUTANTS,
  ...STANDBY_MUTANTS,
  ...FAILOVER_MUTANTS,
  ...ARCHIVE_MUTANTS,
  ...SNAPSHOT_MUTANTS,
  ...CLIENT_MUTANTS,
  ...COPY_MUTANTS,
  ...FEED_MUTANTS,
  ...FILE_MUTANTS,
  ...ROUTING_MUTANTS,
  ...SERVER_MUTANTS,
  ...SHARE_MUTANTS,
  ...PLACEMENT_MUTANTS,
  ...TRANSACTION_MUTANTS,
  ...RANGE_MUTANTS,
  ...EXPIRY_MUTANTS,
  ...TABLE_MUTANTS,
  ...REDIS_MUTANTS,
  ...REDIS_OUTCOME_MUTANTS,
  ...MIGRATION_MUTANTS,
  ...MQTT_MUTANTS,
  ...HEALTH_MUTANTS,
  ...AVAILABILITY_MUTANTS,
  ...HISTORY_CHECK_MUTANTS,
  ...HTTP_HISTORY_MUTANTS,
  ...IDEMPOTENCY_MUTANTS,
  ...INSPECTION_MUTANTS,
  ...DATE_MUTANTS,
  ...LOCK_MUTANTS,
  ...QUEUE_MUTANTS,
  ...BLOCK_MUTANTS,
  ...LEASE_MUTANTS,
  ...LOG_MUTANTS,
  ...LOST_RECORD_MUTANTS,
  ...LINK_MUTANTS,
  ...READ_MUTANTS,
  ...ROUND_MUTANTS,
  ...COMMIT_ROUND_MUTANTS,
  ...STORED_WATCH_MUTANTS,
  ...WATCH_MUTANTS
].sort((a, b) => numberOf(a) - numberOf(b))

function numberOf({ id }: Mutant): number {
  return Number.parseInt(id.slice(1), 10)
}
