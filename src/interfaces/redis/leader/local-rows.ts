import type { GroupId } from '../../../base/protocol/ids.ts'
import { toBytes } from '../../../client/redis/byte-string.ts'
import { ELSEWHERE } from '../../../client/redis/call.ts'
import type { ByteString } from '../../../client/redis/reply.ts'
import type { ExpiryPause } from '../../../core/replication/redis/expiry-pause.ts'
import type { Replica } from '../../../core/replication/replica.ts'
import { type KeyRecord, unlessExpired } from '../../../core/state/keys.ts'
import type { Head } from '../engine/rows.ts'
import { interrupt } from '../evaluation/call-runner.ts'
import type { CommittedKey, RowSource } from '../evaluation/draft.ts'

/** Supplies an evaluation with rows from the applied state of a local replica. */
export class LocalRows implements RowSource {
  readonly time: number
  readonly applied: number
  readonly #replica: Replica
  readonly #isReadOnly: boolean
  readonly #pause: ExpiryPause | undefined

  constructor(
    replica: Replica,
    isReadOnly: boolean,
    time = replica.clock.now(),
    pause?: ExpiryPause
  ) {
    this.#pause = pause
    this.time = time
    this.applied = replica.state.applied.index
    this.#replica = replica
    this.#isReadOnly = isReadOnly
  }

  load(storedKey: ByteString, group: GroupId): CommittedKey {
    if (group !== this.#replica.group) interrupt(ELSEWHERE)
    const key = toBytes(storedKey)
    const { state } = this.#replica
    // The time of a long write can be earlier than that of the state.
    const stored = this.#isReadOnly ? state.read(key) : state.transactions.read(key, this.time)
    const record = stored && unlessExpired(stored, this.time)
    if (this.#isHeld(key, record !== stored)) interrupt({ type: 'held', storedKey })
    const revision = record?.revision ?? 0
    const pageSet = record?.attributes?.pageSet ?? ''
    return { storedKey, key, revision, head: record && headOf(record), pageSet, pages: undefined }
  }

  loadPage({ pageSet }: CommittedKey, page: number): Uint8Array | undefined {
    return this.#replica.state.pages.read(pageSet, page)
  }

  absentSince({ key }: CommittedKey): number {
    return this.#replica.state.absentSince(key)
  }

  /**
   * Whether access to `key` must wait for a transaction or an expiry. A read of a just-expired key
   * waits until the expiry is committed; otherwise a new leader with a slower clock could revive
   * the key. A write need not, because its own log entry commits the expiry.
   */
  #isHeld(key: Uint8Array, hasJustExpired: boolean): boolean {
    const { transactions } = this.#replica.state
    if (this.#pause?.covers(key)) return true
    if (this.#isReadOnly) return hasJustExpired || transactions.intentOn(key) !== undefined
    if (this.#replica.lockSets.blocks(key)) return true
    return transactions.holdsAny && transactions.blockerOf(key) !== undefined
  }
}

export function headOf({ value, expiresAt, attributes }: KeyRecord): Head {
  return { bytes: value, expiresAtMs: expiresAt, isEncoded: attributes?.pageSet !== undefined }
}
