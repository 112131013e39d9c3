import { BARRIER_CODECS } from '../backup/barrier.ts'
import { COPY_TARGET_CODECS } from '../backup/copy-target.ts'
import { BACKUP_CODECS } from '../backup/operation.ts'
import { SEAL_CODECS } from '../backup/seal.ts'
import { LOG_CODECS } from '../cluster/log-change.ts'
import { CLUSTER_CODEC } from '../cluster/operation.ts'
import { RETIRED_STEP_CODECS } from '../commit/retired-steps.ts'
import { ROUND_STEP_CODECS } from '../commit/round-steps.ts'
import { COMMIT_STEP_CODECS } from '../commit/transaction.ts'
import { bytes, list, varint } from '../encoding/layout.ts'
import { ifTag } from '../encoding/struct.ts'
import { type UnionOf, variant } from '../encoding/union.ts'
import { HISTORY_CODECS } from '../history/operation.ts'
import { HEX_ID } from '../ids.ts'
import { DATA_CODEC, KEY } from '../keys/operation.ts'
import { EVICTION_BATCH_MAX, SWEEP_BATCH_MAX } from '../limits.ts'
import { SECTION_CODECS } from '../redis/databases.ts'
import { EVALUATION_CODECS } from '../redis/operations.ts'
import { IDEMPOTENT_REQUEST } from './idempotency.ts'

/** Only nodes and the command line send these, so the browser build omits their codecs. */
export type InternalOperation = UnionOf<typeof INTERNAL_CODECS>
export const INTERNAL_CODECS = {
  ...COMMIT_STEP_CODECS,
  ...RETIRED_STEP_CODECS,
  ...ROUND_STEP_CODECS,
  ...EVALUATION_CODECS,
  ...SECTION_CODECS,
  ...BACKUP_CODECS,
  ...BARRIER_CODECS,
  ...SEAL_CODECS,
  ...COPY_TARGET_CODECS,
  ...HISTORY_CODECS,
  ...LOG_CODECS,
  'change-cluster': CLUSTER_CODEC,
  /** Changes no data, but advances the group's time to the time of its log entry. */
  tick: variant(4),
  /** System group only: admits a node, or changes its addresses. Body: an encoded NodeRecord. */
  'register-node': variant(5, { node: bytes(64 * 1024) }),
  /**
   * Reserves an idempotency key for a request, in the partition that the key hashes to. The first
   * claim may name an `anchor`, which then stores the result of the request's transaction.
   */
  claim: variant(7, { idempotency: IDEMPOTENT_REQUEST, anchor: ifTag(35, varint) }),
  /** Runs `operation` and stores its result, or returns the result that is already stored. */
  once: variant(8, { idempotency: IDEMPOTENT_REQUEST, operation: DATA_CODEC }),
  /** Proposed by the leader to delete expired keys. It is idempotent and needs no session. */
  sweep: variant(32, { keys: list(SWEEP_BATCH_MAX, KEY) }),
  /** Evicts those of `sessions` that were not used after `index`. Proposed by the leader. */
  'evict-sessions': variant(97, { index: varint, sessions: list(EVICTION_BATCH_MAX, HEX_ID) })
}

export type EvictSessions = Extract<InternalOperation, { type: 'evict-sessions' }>
