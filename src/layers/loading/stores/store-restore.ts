import { clusterTimeOf } from '../../../base/protocol/history/dates.ts'
import type { KeyMesh } from '../../../client/api/api.ts'
import type { CallOptions } from '../../../client/api/key-api.ts'
import { internalsOf } from '../../../client/calls/internals.ts'
import type { RestoreSource } from '../restore-source.ts'

// A store is the prefix of a layer: files, tables or MQTT. Its invariants span several keys, so its
// keys are never copied as they are. Each layer has a StoreRestore, which writes as its clients do.

/** What to restore of one store. */
export interface StoreSelection {
  /** The prefix of the store in the backup. */
  readonly source: string
  /** The prefix of the store in the cluster. */
  readonly target: string
  /** Selects the keys that begin with this, after `source`. Empty for the whole store. */
  readonly from: string
  /** Replaces `from`. */
  readonly to: string
  /** Selects only the key `from`. */
  readonly isExact: boolean
}

export interface Change {
  readonly action: 'create' | 'replace' | 'delete'
  readonly kind: 'key' | 'table' | 'index' | 'row' | 'file' | 'upload'
  readonly name: string | Uint8Array
}

export type OnChange = (change: Change) => void

export function actionOf(saved: object | undefined, stored: object | undefined): Change['action'] {
  if (saved === undefined) return 'delete'
  return stored === undefined ? 'create' : 'replace'
}

export interface StoreContext {
  readonly kv: KeyMesh<Uint8Array>
  readonly call: CallOptions
  readonly backup: RestoreSource
  /** Unlike a file, a moment never has only a part of a store: what it lacks did not exist. */
  readonly isMoment?: boolean
  /** `check` reports what differs, and `run` what it changes. */
  readonly onChange?: OnChange
  readonly deletesOthers: boolean
  /** Reports something that cannot be restored. The restore continues with the rest. */
  readonly onSkipped: (message: string) => void
}

export interface StoreJob extends StoreSelection, StoreContext {}

export interface Counts {
  files: number
  rows: number
  /** The files, uploads, rows, tables and keys that `deletesOthers` removes. */
  deleted: number
}

export interface StoreRestore {
  /**
   * Writes nothing. Adds what `run` would do to `counts`, or rejects with the reason against it.
   */
  check(counts: Counts): Promise<void>
  /** Can be interrupted and repeated. */
  run(counts: Counts): Promise<void>
}

/** The cluster time by the client's wall clock, to compare with the expiry times of records. */
export const clusterTimeNow = (kv: KeyMesh<Uint8Array>): number =>
  clusterTimeOf(internalsOf(kv, 'a restore').context.map, kv.runtime.now())

/** What messages call the source of a restore. */
export const originOf = ({ isMoment }: StoreContext): string =>
  isMoment ? 'the history' : 'the backup'
