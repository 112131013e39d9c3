import { CURSOR_KEY } from '../../base/protocol/backup/standby.ts'
import { equalBytes, startsWith, utf8 } from '../../base/protocol/bytes.ts'
import { MESSAGE_COUNTERS } from '../../client/redis/key-layout.ts'
import { SETTINGS_KEY } from '../../client/redis/settings.ts'

export type RecordKind = 'data' | 'leased' | 'cursor' | 'redis-settings' | 'message-counter'

interface KeyRecord {
  readonly key: Uint8Array
  readonly isLeased?: boolean | undefined
}

const MESSAGE_COUNTER_PREFIX = utf8(MESSAGE_COUNTERS)

const RULES: Readonly<Record<RecordKind, { isCopied: boolean; isRestored: boolean }>> = {
  data: { isCopied: true, isRestored: true },
  // It belongs to a running program, and nothing would delete its copy.
  leased: { isCopied: false, isRestored: false },
  // It describes the standby that holds it.
  cursor: { isCopied: false, isRestored: false },
  // A database must keep its placement, so RedisPlacements merges the settings instead.
  'redis-settings': { isCopied: true, isRestored: false },
  // Subscribers order messages by these counters, so they must not fall.
  'message-counter': { isCopied: true, isRestored: false }
}

/** Classifies a record for all tools that move data. */
export function kindOf({ key, isLeased }: KeyRecord): RecordKind {
  if (isLeased) return 'leased'
  if (equalBytes(key, CURSOR_KEY)) return 'cursor'
  if (equalBytes(key, SETTINGS_KEY)) return 'redis-settings'
  return startsWith(key, MESSAGE_COUNTER_PREFIX) ? 'message-counter' : 'data'
}

/** Whether a tool that reads a cluster passes the record on. */
export const isCopied = (record: KeyRecord): boolean => RULES[kindOf(record)].isCopied

/** Whether a tool may overwrite or delete the record in a cluster that is in use. */
export const isRestored = (record: KeyRecord): boolean => RULES[kindOf(record)].isRestored
