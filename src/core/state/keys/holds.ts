import type { LockName } from '../../../base/protocol/commands/lock.ts'
import type { KeyRecord } from '../../../base/protocol/keys/record.ts'

/**
 * What a prepared transaction reserves until its decision: a key that it read (`read`), a key that
 * it will write (`write`), or a lock whose fencing token it checked (`lock`).
 */
export type Hold =
  | { readonly type: 'read'; readonly key: Uint8Array }
  | ({ readonly type: 'lock' } & LockName)
  /** `next` is undefined for a delete. */
  | { readonly type: 'write'; readonly key: Uint8Array; readonly next: KeyRecord | undefined }

export type WriteHold = Hold & { readonly type: 'write' }

/** Writes that have not been applied, by the `keyText` of their keys. */
export type Writes = Map<string, WriteHold>
