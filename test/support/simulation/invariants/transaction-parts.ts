import type { KeyResult } from '../../../../src/base/protocol/commands/result.ts'
import type {
  Check,
  TransactionId,
  Work
} from '../../../../src/base/protocol/commit/transaction.ts'
import type { GroupId } from '../../../../src/base/protocol/ids.ts'
import { type DataOperation, keepsTtl } from '../../../../src/base/protocol/keys/operation.ts'
import { type Section, sectionOfKey } from '../../../../src/base/protocol/redis/databases.ts'
import type { Index } from '../../../../src/core/raft/types.ts'
import type { Grant, GroupTime, KeyChange } from './key-histories.ts'

/** The part of a condition that can be evaluated from revisions alone. */
interface KeyCheck {
  readonly key: string
  /** Whether the condition holds if the key has `revision`, where 0 means absent. */
  holds(revision: number): boolean
}

/** The conditions and writes of one transaction in one group. */
export interface Part {
  readonly checks: readonly KeyCheck[]
  readonly changes: readonly KeyChange[]
  /** All keys that the part writes, even if the write changes nothing. */
  readonly written: ReadonlySet<string>
  /** Set if the part belongs to a member of a round. */
  readonly member?: TransactionId
}

/** What one partition holds of the transactions that it has seen. */
export class Parts {
  checkedIndex: Index = 0
  /** The revision counter at `checkedIndex`. */
  counter = 0
  /** The partition's time at `checkedIndex`. */
  time = 0
  /** The revision of the last batch that was stored in chunks. */
  chunkedRevision = 0
  readonly group: GroupId
  readonly redisKeys = new Map<string, Section>()
  /** A chain of a round has a part for each member, and any other transaction has one. */
  readonly #open = new Map<string, readonly Part[]>()
  /** Transactions that this group has rejected or resolved. */
  readonly #finished = new Set<string>()

  constructor(group: GroupId) {
    this.group = group
  }

  isFinished(name: string): boolean {
    return this.#finished.has(name)
  }

  get(name: string): readonly Part[] | undefined {
    return this.#open.get(name)
  }

  noteRedisKeys({ written }: Part): void {
    for (const key of written) {
      const section = sectionOfKey(Buffer.from(key, 'latin1'))
      if (section !== undefined) this.redisKeys.set(key, section)
    }
  }

  isHeld(key: string): boolean {
    return [...this.#open.values()].flat().some((part) => isHeld(part, key))
  }

  /** A flush settles the conditions of the prepared parts on `key`, and discards their writes. */
  onFlushed(key: string, revision: number): void {
    for (const [name, parts] of this.#open) {
      let seen = revision
      const settled = parts.map((part) => {
        const at = seen
        const settle = (one: KeyCheck): KeyCheck => ({ key, holds: () => one.holds(at) })
        const change = part.changes.find((one) => one.key === key)
        if (change !== undefined) seen = change.exists ? change.revision : 0
        const checks = part.checks.map((one) => (one.key === key ? settle(one) : one))
        return { ...part, checks, changes: part.changes.filter((one) => one !== change) }
      })
      this.#open.set(name, settled)
    }
  }

  open(name: string, parts: readonly Part[]): void {
    this.#open.set(name, parts)
  }

  end(name: string): void {
    this.#open.delete(name)
    this.#finished.add(name)
  }

  /**
   * Returns the name of another prepared transaction that has a read-write or write-write conflict
   * with this part.
   */
  conflictOf(name: string, { checks, written }: Part): string | undefined {
    for (const [other, parts] of this.#open) {
      for (const held of other === name ? [] : parts) {
        for (const { key } of checks) if (held.written.has(key)) return other
        for (const key of written) if (isHeld(held, key)) return other
      }
    }
    return undefined
  }
}

const isHeld = ({ checks, written }: Part, key: string): boolean =>
  written.has(key) || checks.some((check) => check.key === key)

export const keyNameOf = (key: Uint8Array): string =>
  Buffer.prototype.latin1Slice.call(key, 0, key.length)

export function partOf(
  now: GroupTime,
  { checks, writes }: Work,
  results: readonly KeyResult[]
): Part {
  const changes = new Map<string, KeyChange>()
  const grants = new Map<string, Grant>()
  for (const check of checks) {
    if (check.type === 'lock' && check.leasedKey)
      grants.set(keyNameOf(check.leasedKey), { group: now.group, token: check.token })
  }
  writes.forEach((operation, i) => {
    const result = results[i]
    const change = result === undefined ? undefined : changeOf(now, operation, result)
    if (change === undefined) return
    const earlier = changes.get(change.key)
    const own = change.lease === 'kept' && earlier !== undefined ? earlier.lease : change.lease
    const lease = change.exists ? (grants.get(change.key) ?? own) : undefined
    const { expiry } = change.expiry === 'kept' ? (earlier ?? change) : change
    changes.set(change.key, { ...change, expiry, lease })
  })
  return {
    // Omit lock conditions, which are verified in locks.ts, and ranges, which have no key.
    checks: checks.filter((check) => check.type !== 'lock' && check.type !== 'range').map(checkOf),
    changes: [...changes.values()],
    written: new Set(writes.map(({ key }) => keyNameOf(key)))
  }
}

export function changeOf(
  now: GroupTime,
  operation: DataOperation,
  result: KeyResult
): KeyChange | undefined {
  const key = keyNameOf(operation.key)
  switch (result.type) {
    case 'written':
    case 'counted': {
      const { revision } = result
      if (keepsTtl(operation)) return { key, revision, exists: true, expiry: 'kept', lease: 'kept' }
      const time = expiryOf(now.time, operation, result)
      const expiry = time === undefined ? undefined : { group: now.group, time }
      const lease = operation.type === 'put' ? undefined : 'kept'
      return { key, revision, exists: true, expiry, lease }
    }
    case 'deleted':
      return { key, revision: result.revision, exists: false }
    default:
      return undefined
  }
}

function expiryOf(now: number, operation: DataOperation, result: KeyResult): number | undefined {
  if (operation.type === 'put' && operation.paged !== undefined) return operation.paged.expiresAt
  const requestedMs = 'ttlMs' in operation ? operation.ttlMs : undefined
  // An increment keeps the TTL of an existing key, and reports what is left of it.
  const ttlMs = result.type === 'counted' ? result.expiresInMs : requestedMs
  return ttlMs === undefined ? undefined : now + ttlMs
}

function checkOf(check: Check): KeyCheck {
  const key = keyNameOf(check.key)
  switch (check.type) {
    case 'revision':
      return { key, holds: (revision) => revision === check.revision }
    case 'exists':
      return { key, holds: (revision) => revision > 0 === check.exists }
    default:
      return { key, holds: (revision) => revision > 0 }
  }
}
