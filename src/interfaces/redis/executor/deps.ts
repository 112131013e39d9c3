import type { CallContext } from '../../../client/operations/call-context.ts'
import type { Argv } from '../../../client/redis/reply.ts'
import type { AccessControl } from '../../../core/auth/access-control.ts'
import type { TimeSequence } from '../evaluation/time-sequence.ts'
import type { LongCallDeps } from '../long-calls/long-call.ts'
import type { OnReply } from './api.ts'
import type { Broadcast } from './broadcast.ts'
import type { CatalogStore } from './catalog-store.ts'
import type { HeldKeys } from './held-keys.ts'
import type { KeyCounts } from './key-counts.ts'
import type { PartitionClient } from './partition-client.ts'
import type { ScanCursors } from './scan-cursors.ts'
import type { SessionPool } from './session-pool.ts'
import type { SettingsCache } from './settings-cache.ts'

/** What the connections of one node share. */
export interface ExecutorDeps extends LongCallDeps {
  readonly access: Pick<AccessControl, 'readableParts'>
  readonly context: CallContext
  readonly client: PartitionClient
  readonly settings: SettingsCache
  readonly broadcast: Broadcast
  readonly catalogStore: CatalogStore
  readonly keyCounts: KeyCounts
  /** The sums over the calls of all connections. */
  readonly lookups: { hits: number; misses: number }
  readonly cursors: ScanCursors
  /** For the calls that this node evaluates over several partitions. */
  readonly times: TimeSequence
  readonly heldKeys: HeldKeys
  readonly waitSessions: SessionPool
  /** Runs a command for the node itself: with all permissions, and without announcing anything. */
  runInternal(database: number, argv: Argv, done: OnReply): void
}
