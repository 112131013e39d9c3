import { BACKUP_CODECS, type BackupOperation } from './backup/operation.ts'
import { BARRIER_CODEC, type BarrierStep } from './barrier.ts'
import { CLUSTER_CODEC, type ClusterOperation } from './cluster-operation.ts'
import { HISTORY_CODEC, type HistoryOperation } from './history-operation.ts'
import {
  IDEMPOTENT_REQUEST_BYTES_MAX,
  type IdempotentRequest,
  readIdempotentRequest,
  writeIdempotentRequest
} from './idempotency.ts'
import { readSession, SESSION_BYTES, type SessionId, writeSession } from './ids.ts'
import {
  DATA_CODEC,
  type DataOperation,
  SWEEP_CODEC,
  type SweepOperation
} from './key-operation.ts'
import { EVICTION_BATCH_MAX } from './limits.ts'
import type { LogOperation } from './log-change.ts'
import { LOG_CODEC } from './log-change.ts'
import type { Codecs } from './operation-codec.ts'
import type { FlushSections, SweepSections } from './redis/databases.ts'
import { SECTION_CODECS } from './redis/databases.ts'
import { EVALUATION_CODECS, type EvaluationOperation } from './redis/operations.ts'
import { SEAL_CODEC, type SealStep } from './seal.ts'
import { COMMIT_STEP_CODECS, type CommitStep } from './transaction.ts'

/** Only nodes and the command line send these, so the browser build omits their codecs. */
export type InternalOperation =
  /** Reserves an idempotency key for a request, in the partition that the key hashes to. */
  | { readonly type: 'claim'; readonly idempotency: IdempotentRequest }
  /** Runs `operation` and stores its result, or returns the result that is already stored. */
  | {
      readonly type: 'once'
      readonly idempotency: IdempotentRequest
      readonly operation: DataOperation
    }
  /** Changes no data, but advances the group's time to the time of its log entry. */
  | { readonly type: 'tick' }
  | EvictSessions
  /** System group only: admits a node, or changes its addresses. Body: an encoded NodeRecord. */
  | { readonly type: 'register-node'; readonly node: Uint8Array }
  | CommitStep
  | EvaluationOperation
  | SweepOperation
  | FlushSections
  | SweepSections
  | ClusterOperation
  | BackupOperation
  | BarrierStep
  | SealStep
  | LogOperation
  | HistoryOperation

/** Evicts those of `sessions` that were not used after `index`. Proposed by the leader. */
export interface EvictSessions {
  readonly type: 'evict-sessions'
  readonly index: number
  readonly sessions: readonly SessionId[]
}

export const INTERNAL_CODECS: Codecs<InternalOperation> = {
  ...COMMIT_STEP_CODECS,
  ...EVALUATION_CODECS,
  ...SECTION_CODECS,
  ...BACKUP_CODECS,
  barrier: BARRIER_CODEC,
  seal: SEAL_CODEC,
  history: HISTORY_CODEC,
  sweep: SWEEP_CODEC,
  'change-cluster': CLUSTER_CODEC,
  'change-log': LOG_CODEC,
  tick: { tags: [4], size: () => 0, write: () => {}, read: () => ({ type: 'tick' }) },
  'evict-sessions': {
    tags: [97],
    size: ({ sessions }) => (sessions.length + 1) * SESSION_BYTES,
    write(writer, { index, sessions }) {
      writer.varint(index).varint(sessions.length)
      for (const session of sessions) writeSession(writer, session)
    },
    read: (reader) => ({
      type: 'evict-sessions',
      index: reader.varint(),
      sessions: reader.list(EVICTION_BATCH_MAX, () => readSession(reader))
    })
  },
  'register-node': {
    tags: [5],
    size: ({ node }) => node.length,
    write: (writer, { node }) => writer.bytes(node),
    read: (reader) => ({ type: 'register-node', node: reader.bytes(64 * 1024) })
  },
  claim: {
    tags: [7],
    size: () => IDEMPOTENT_REQUEST_BYTES_MAX,
    write: (writer, { idempotency }) => writeIdempotentRequest(writer, idempotency),
    read: (reader) => ({ type: 'claim', idempotency: readIdempotentRequest(reader) })
  },
  once: {
    tags: [8],
    size: ({ operation }) => IDEMPOTENT_REQUEST_BYTES_MAX + DATA_CODEC.size(operation),
    write(writer, { idempotency, operation }) {
      writeIdempotentRequest(writer, idempotency)
      DATA_CODEC.write(writer, operation)
    },
    read(reader) {
      const idempotency = readIdempotentRequest(reader)
      return { type: 'once', idempotency, operation: DATA_CODEC.read(reader) }
    }
  }
}
