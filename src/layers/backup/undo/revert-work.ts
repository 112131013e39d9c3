import { sumOf } from '../../../base/platform/sum.ts'
import { operationBytes } from '../../../base/protocol/commands/command.ts'
import type { KeyCheck } from '../../../base/protocol/commit/transaction.ts'
import { integerIn } from '../../../base/protocol/keys/attributes.ts'
import type { DataOperation } from '../../../base/protocol/keys/operation.ts'
import { PART_OPERATIONS_MAX, TRANSACTION_BYTES_MAX } from '../../../base/protocol/limits.ts'
import type { WatchedChange } from '../../../base/protocol/reads/watch.ts'
import type { Entry } from '../../../client/api/key-api.ts'
import { toByteString } from '../../../client/redis/byte-string.ts'
import type { Cluster } from '../../loading/stores/locate.ts'
import { EMPTY } from '../../tables/layout.ts'
import type { PastTransaction } from '../moments/transactions.ts'
import { ABSENT, digestOf, type KeyState, type KeyStates, UNWRITTEN } from './key-states.ts'
import type { RowIndexes, RowRevert } from './rows.ts'
import type { TableStores } from './stores.ts'

/** Why a transaction is left as it is. */
export interface Obstacle {
  readonly reason:
    | 'changed'
    | 'outside'
    | 'leased'
    | 'lost'
    | 'too_large'
    | 'definition'
    | 'dropped'
    | 'index'
  /** The change of that transaction which stands in the way. */
  readonly change: WatchedChange
}

export interface WorkDeps {
  readonly cluster: Cluster
  readonly states: KeyStates
  readonly stores: TableStores
  readonly rows: RowIndexes
  /** In a dry run, the cluster lacks the claims of earlier commits. */
  readonly unwrittenClaims: KeyStates | undefined
}

/** The row that has a unique value, as the digest of its id if the claim is not in the cluster. */
type Owner = Uint8Array | number

/** Returns the value, unless it has expired by the cluster time `now`. */
const valueAt = (now: number, value: Uint8Array | undefined, expiresAt = Infinity) =>
  expiresAt > now ? value : undefined

/** The checks and writes of one commit, which reverts transactions that have no key in common. */
export class RevertWork {
  readonly checks: KeyCheck[] = []
  readonly writes: DataOperation[] = []
  readonly #deps: WorkDeps
  readonly #now: number
  readonly #storedClaims = new Map<string, Entry<Uint8Array> | undefined>()
  readonly #writtenClaims = new Map<string, readonly [Uint8Array, Uint8Array | undefined]>()

  /** `now` is the cluster time. */
  constructor(deps: WorkDeps, now: number) {
    this.#deps = deps
    this.#now = now
  }

  /** Adds all that reverts the transaction, or nothing. */
  async add({ changes }: PastTransaction): Promise<Obstacle | undefined> {
    const { stores, rows } = this.#deps
    const checks = changes.map((change) => this.#checkOf(change))
    const writes = changes.flatMap((change) => this.#writesOf(change))
    const reverts = new Map<WatchedChange, RowRevert>()
    for (const change of changes) {
      const role = stores.roleOf(change.key)
      const revert = role.type === 'row' ? await rows.revertOf(role, change) : undefined
      if (typeof revert === 'string') return { reason: revert, change }
      if (revert !== undefined) reverts.set(change, revert)
    }
    const claims = await this.#claimsOf(reverts)
    if ('reason' in claims) return claims
    for (const { check, removed, added } of reverts.values()) {
      checks.push(check)
      for (const key of removed.entries) writes.push({ type: 'delete', key })
      for (const key of added.entries) writes.push({ type: 'put', key, value: EMPTY })
      for (const key of [...removed.claims, ...added.claims]) {
        const revision = this.#storedClaims.get(toByteString(key))?.revision ?? 0
        checks.push({ type: 'revision', key, revision })
      }
    }
    for (const [key, value] of claims.values())
      writes.push(value ? { type: 'put', key, value } : { type: 'delete', key })
    if (!fits(checks, writes)) return { reason: 'too_large', change: changes[0] as WatchedChange }
    for (const [name, claim] of claims) this.#writtenClaims.set(name, claim)
    this.checks.push(...checks)
    this.writes.push(...writes)
    return undefined
  }

  /** Updates the states after the commit. `revisions` has one for each write that had an effect. */
  onCommitted(revisions: readonly (number | undefined)[], reverted: readonly PastTransaction[]) {
    const { states, unwrittenClaims } = this.#deps
    const written = new Map<string, number>()
    for (const [i, { key }] of this.writes.entries())
      if (revisions[i] !== undefined) written.set(toByteString(key), revisions[i])
    for (const { key, previous, details } of reverted.flatMap(({ changes }) => changes)) {
      const state = states.get(key) as KeyState
      const digest = digestOf(valueAt(this.#now, previous?.value, details?.previousExpiresAt))
      const revision = written.get(toByteString(key)) ?? state.revision
      states.set(key, { ...state, digest, revision })
    }
    for (const [key, id] of this.#writtenClaims.values())
      unwrittenClaims?.set(key, { ...UNWRITTEN, digest: digestOf(id) })
  }

  #checkOf({ key, value, details }: WatchedChange): KeyCheck {
    const { revision, digest } = this.#deps.states.get(key) as KeyState
    const exists = digest !== ABSENT && valueAt(this.#now, value, details?.expiresAt) !== undefined
    return { type: 'revision', key, revision: exists ? revision : 0 }
  }

  #writesOf({ key, previous, details }: WatchedChange): readonly DataOperation[] {
    const expiresAt = details?.previousExpiresAt
    const value = valueAt(this.#now, previous?.value, expiresAt)
    if (previous === undefined || value === undefined) return [{ type: 'delete', key }]
    const ttl = expiresAt === undefined ? {} : { ttlMs: Math.ceil(expiresAt - this.#now) }
    const { isCounter, contentEncoding } = previous.attributes ?? {}
    const by = isCounter && integerIn(previous)
    // Only an increment makes a counter, and it sets the TTL only of a new key.
    if (by !== undefined) {
      return [
        { type: 'delete', key },
        { type: 'increment', key, by, ...ttl }
      ]
    }
    return [{ type: 'put', key, value, ...ttl, ...(contentEncoding && { contentEncoding }) }]
  }

  /** All rows give up their unique values first, because two of them may have swapped theirs. */
  async #claimsOf(reverts: ReadonlyMap<WatchedChange, RowRevert>) {
    const claims = new Map<string, readonly [Uint8Array, Uint8Array | undefined]>()
    const used = [...reverts.values()].flatMap((one) => [
      ...one.removed.claims,
      ...one.added.claims
    ])
    await Promise.all(used.map((key) => this.#load(key)))
    for (const { id, removed } of reverts.values()) {
      for (const key of removed.claims)
        if (isSame(this.#ownerOf(key), id)) claims.set(toByteString(key), [key, undefined])
    }
    for (const [change, { id, added }] of reverts) {
      for (const key of added.claims) {
        const own = claims.get(toByteString(key))
        const owner = own ? (own[1] ?? ABSENT) : this.#ownerOf(key)
        if (owner !== ABSENT && !isSame(owner, id)) return { reason: 'index', change } as const
        claims.set(toByteString(key), [key, id])
      }
    }
    return claims
  }

  async #load(claim: Uint8Array): Promise<void> {
    const { kv, call } = this.#deps.cluster
    const name = toByteString(claim)
    if (!this.#storedClaims.has(name)) this.#storedClaims.set(name, await kv.getEntry(claim, call))
  }

  #ownerOf(claim: Uint8Array): Owner {
    const name = toByteString(claim)
    const written = this.#writtenClaims.get(name)
    if (written !== undefined) return written[1] ?? ABSENT
    const unwritten = this.#deps.unwrittenClaims?.get(claim)
    return unwritten?.digest ?? this.#storedClaims.get(name)?.value ?? ABSENT
  }
}

const isSame = (owner: Owner, id: Uint8Array): boolean =>
  typeof owner === 'number' ? owner === digestOf(id) : toByteString(owner) === toByteString(id)

function fits(checks: readonly KeyCheck[], writes: readonly DataOperation[]): boolean {
  const bytes = sumOf(checks, ({ key }) => key.length + 16) + sumOf(writes, operationBytes)
  const count = Math.max(checks.length, writes.length)
  return bytes <= TRANSACTION_BYTES_MAX && count <= PART_OPERATIONS_MAX
}
