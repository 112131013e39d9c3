import { indexOfFirst } from '../../../base/platform/binary-search.ts'
import {
  COPIER_BARRIER,
  type CopyTarget,
  type CopyTargetStep,
  CURSORS,
  cursorKeyOf
} from '../../../base/protocol/backup/copy-target.ts'
import { compareBytes, equalBytes, startsWith } from '../../../base/protocol/bytes.ts'
import type { Command } from '../../../base/protocol/commands/command.ts'
import { partsOf } from '../../../base/protocol/commands/operations.ts'
import type { Result } from '../../../base/protocol/commands/result.ts'
import type { Work } from '../../../base/protocol/commit/transaction.ts'
import { spanOfPrefix } from '../../../base/protocol/reads/scan.ts'
import type { Blocked, Transactions } from '../two-phase-commit/transactions.ts'
import type { BackupRows } from './rows.ts'

type Write = { readonly type: string; readonly key: Uint8Array }

/** For all prefixes together, which share one row. All replicas and versions must agree on it. */
const PREFIX_BYTES_MAX = 512 * 1024
const DONE: Result = { type: 'done' }
const ABSENT: Result = { type: 'absent' }
const OVERLAPS: Result = { type: 'refused', reason: 'the prefix overlaps that of another copy' }
const TOO_MANY: Result = {
  type: 'refused',
  reason: `the prefixes of all copies would exceed ${PREFIX_BYTES_MAX} bytes; end some copies`
}

/**
 * The prefixes that only `keymesh copy` may write. Every partition lists them all, so the anchor of
 * a transaction can refuse it as a whole. They are sorted, and do not overlap.
 */
export class CopyTargets {
  readonly #rows: BackupRows

  constructor(rows: BackupRows) {
    this.#rows = rows
  }

  get all(): readonly CopyTarget[] {
    return this.#rows.registry.copyTargets
  }

  /** A target that the command must not change. With `part`, only that part of it is checked. */
  blockerOf({ operation, barrier }: Command, part?: Work): CopyTarget | undefined {
    if (this.all.length === 0) return undefined
    if (operation.type === 'begin-restore') return this.#overlapping([operation.prefix])
    if (operation.type === 'barrier' && operation.step === 'raise')
      return this.#overlapping(operation.prefixes)
    if (operation.type === 'restore') return this.#firstChanged(operation.records)
    const writes = (part ? [part] : partsOf(operation)).flatMap(({ writes }) => writes)
    if (barrier !== COPIER_BARRIER) return this.#firstChanged(writes)
    // A copier proves its permission by writing its cursor, which only the whole transaction shows.
    if (part !== undefined) return undefined
    const cursor = writes.find(({ key }) => startsWith(key, CURSORS))
    return this.#firstChanged(writes, cursor && this.#targetOf(cursor.key))
  }

  run({ step, target }: CopyTargetStep, transactions: Transactions): Result | Blocked {
    const { prefix, keep } = target
    const own = this.all.find((one) => equalBytes(one.prefix, prefix))
    if (step === 'check') return own?.keep === keep ? DONE : ABSENT
    const others = this.all.filter((one) => one !== own)
    if (step === 'end') {
      this.#save(others)
      return own === undefined ? ABSENT : DONE
    }
    if (others.some((one) => overlap(one.prefix, prefix))) return OVERLAPS
    const bytes = others.reduce((sum, one) => sum + one.prefix.length, prefix.length)
    if (bytes > PREFIX_BYTES_MAX) return TOO_MANY
    const at = indexOfFirst(others, (one) => compareBytes(one.prefix, prefix) > 0)
    this.#save(others.toSpliced(at, 0, { prefix: new Uint8Array(prefix), keep }))
    // A transaction that is already prepared may have committed elsewhere.
    const by = transactions.writerIn([spanOfPrefix(prefix)])
    return by === undefined ? DONE : { by }
  }

  #firstChanged(writes: readonly Write[], own?: CopyTarget): CopyTarget | undefined {
    for (const { type, key } of writes) {
      const target = this.#targetOf(key)
      if (target === undefined || target === own) continue
      const isAllowed = target.keep && type === 'delete' && !startsWith(key, CURSORS)
      if (!isAllowed) return target
    }
    return undefined
  }

  /** The target with this key or cursor. */
  #targetOf(stored: Uint8Array): CopyTarget | undefined {
    const key = startsWith(stored, CURSORS) ? stored.subarray(CURSORS.length) : stored
    const last = this.all[indexOfFirst(this.all, ({ prefix }) => compareBytes(prefix, key) > 0) - 1]
    return last && startsWith(key, last.prefix) ? last : undefined
  }

  #overlapping(prefixes: readonly Uint8Array[]): CopyTarget | undefined {
    return this.all.find(({ prefix }) =>
      prefixes.some((other) => overlap(other, prefix) || overlap(other, cursorKeyOf(prefix)))
    )
  }

  #save(targets: readonly CopyTarget[]): void {
    this.#rows.registry.copyTargets = targets
    this.#rows.saveRegistry()
  }
}

const overlap = (a: Uint8Array, b: Uint8Array): boolean => startsWith(a, b) || startsWith(b, a)
