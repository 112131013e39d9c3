import type { Cancel } from '../../../base/platform/clock.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import type { Outcome } from '../../../client/redis/call.ts'
import type { ByteString } from '../../../client/redis/reply.ts'
import type { Permission } from '../evaluation/call-runner.ts'

// The messages between a node and the thread that evaluates one long call for it. They hold no
// views into larger buffers, because a message copies the whole buffer.

export interface Job {
  /** An encoded program with a single call. */
  readonly program: Uint8Array
  readonly partitions: number
  /** See `EvaluationOptions`. */
  readonly group?: GroupId
  /** See `RowSource`. */
  readonly time: number
  readonly applied: number
  readonly seed: number
  /** See `TimeSequence`. */
  readonly lastUs: number
  /** See `Step`. */
  readonly roomBytes: number
  readonly replyBytesMax: number
  readonly scriptMsMax: number
  readonly clockOffsetMs: number
  /** See `RunnerDeps.spaceProblem`. By group; undefined if no disk is low. */
  readonly spaceProblems?: readonly (string | undefined)[] | undefined
  /** If the call has only read more keys than this, they are left out of its changes. */
  readonly readsMax: number
  /** If defined, changes may be returned in chunks of this many rows, and without the reads. */
  readonly chunkRowsMax?: number | undefined
  /** See `encodeOutcomes`. */
  readonly withLookups: boolean
  /** If defined, large replies are returned as text in this version of the protocol. */
  readonly isResp3: boolean | undefined
}

export type PermissionCheck = readonly [permission: Permission, storedKey: ByteString]

export type Question =
  | { readonly type: 'keys'; readonly storedKeys: readonly ByteString[] }
  | { readonly type: 'pages'; readonly storedKey: ByteString; readonly pages: readonly number[] }
  | { readonly type: 'denials'; readonly checks: readonly PermissionCheck[] }
  | { readonly type: 'catalog'; readonly name: string }

/** It may cover only the first items of the question, but at least one. */
export interface Answer {
  /** Encoded `FetchedRows`, for keys and pages. */
  readonly rows?: Uint8Array
  /** For each key, why it cannot be used. */
  readonly obstacles?: readonly (Outcome | undefined)[]
  /** For each check, the text of its denial; or the entry of the catalog. */
  readonly texts?: readonly (ByteString | undefined)[]
}

export interface JobResult {
  /** Encoded `Outcomes` with a single outcome. */
  readonly outcome: Uint8Array
  readonly isWaiting: boolean
  /** An encoded `store-batch` or `store-chunks` without answers. */
  readonly changes: Uint8Array
  /** See `Changes.bytes`. */
  readonly changeBytes: number
  /** The size of the values that the changes replace. */
  readonly replacedBytes: number
  readonly omitsReads: boolean
  /** Why the call failed unexpectedly, for the log. */
  readonly problem: string | undefined
}

export interface JobOwner {
  /** `reply` may be called later. */
  onQuestion(question: Question, reply: (answer: Answer) => void): void
  onResult(result: JobResult): void
  /** Called instead of `onResult` if the thread has failed. */
  onError(reason: string): void
}

/**
 * Evaluates jobs outside the event loop. No callback is called synchronously, or after a cancel.
 */
export interface Workers {
  run(job: Job, owner: JobOwner): Cancel
}
