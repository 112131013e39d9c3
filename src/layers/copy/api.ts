import type { KeyMeshError } from '../../base/protocol/errors.ts'
import type { Key } from '../../client/api/key-api.ts'

/** Options of `copy`. Each prefix follows the namespace of its client. */
export interface CopyOptions {
  /** Selects the keys of the source. */
  prefix: Key
  /** Replaces `prefix` in the target. Default: `prefix`. */
  toPrefix?: Key | undefined
  /** Ignores deletes and TTLs, so that the target keeps what the source drops. */
  keep?: boolean | undefined
  /** Resolves when the target has everything that was written before the call. */
  once?: boolean | undefined
  /** Ends `copy`, which then resolves. With `once`, it rejects with `signal.reason`. */
  signal?: AbortSignal | undefined
  /** Called after each step and failed attempt, and every few seconds while nothing changes. */
  onProgress?: ((progress: CopyProgress) => void) | undefined
}

/** What `copy` is doing. `changes` counts the puts and deletes that this call has written. */
export type CopyProgress =
  /** The target shows the source as it was at `time`, in Unix ms, and at `cursor`. */
  | {
      readonly type: 'following'
      readonly changes: number
      readonly time: number
      readonly cursor: string
    }
  /**
   * The target shows no single point in time: all keys are being compared, or a step has been
   * divided.
   */
  | { readonly type: 'incomplete'; readonly changes: number }
  /** The source's history no longer reaches back to `time`, so all keys will be compared. */
  | { readonly type: 'gap'; readonly changes: number; readonly time: number }
  /** An attempt has failed, and another follows. */
  | { readonly type: 'waiting'; readonly changes: number; readonly error: KeyMeshError }

/** Options of `endCopy`. */
export interface EndCopyOptions {
  /** The prefix of the copy in the target. It follows the namespace of the client. */
  readonly prefix: Key
  /** Aborts the call, which can be repeated. */
  readonly signal?: AbortSignal | undefined
}
