import { probe } from '../../../base/platform/code-probe.ts'
import {
  BARRIER_LEASE_MS,
  type BarrierId,
  type BarrierStep
} from '../../../base/protocol/backup/barrier.ts'
import { COPIER_BARRIER } from '../../../base/protocol/backup/copy-target.ts'
import {
  barrierOfSeal,
  isSealBarrier,
  isSealedEpoch,
  type StoredSeal
} from '../../../base/protocol/backup/seal.ts'
import { compareBytes, startsWith } from '../../../base/protocol/bytes.ts'
import type { Command, Operation } from '../../../base/protocol/commands/command.ts'
import { partsOf } from '../../../base/protocol/commands/operations.ts'
import type { Result } from '../../../base/protocol/commands/result.ts'
import { isRetired } from '../../../base/protocol/commit/retired-steps.ts'
import { isRoundStep } from '../../../base/protocol/commit/round-steps.ts'
import { isRangeCheck, type Work } from '../../../base/protocol/commit/transaction.ts'
import { type KeySpan, spanOfPrefix } from '../../../base/protocol/reads/scan.ts'
import { prefixOfSection } from '../../../base/protocol/redis/databases.ts'
import { CHUNK } from '../redis/chunks.ts'
import type { Blocked, Transactions } from '../two-phase-commit/transactions.ts'
import { CopyTargets } from './copy-targets.ts'
import type { BackupRows, Barrier } from './rows.ts'

/** What a writer is about to do in one partition. */
export interface KeyAccess {
  /** The operation to propose. A Redis command that is still being evaluated has none. */
  readonly operation?: Operation
  /** The keys that it checks and writes here. By default, those of the operation. */
  readonly work?: Work | undefined
  /** The write barrier that the writer holds. */
  readonly barrier?: BarrierId | undefined
}

interface UsedKeys {
  readonly keys: readonly { readonly key: Uint8Array }[]
  readonly spans: readonly KeySpan[]
}

/** Per partition. All replicas and versions must agree on it. */
const BARRIERS_MAX = 16
const DONE: Result = { type: 'done' }
const ABSENT: Result = { type: 'absent' }
const GUARDED = { type: 'aborted', why: 'guarded' } as const
const FENCED: Result = { type: 'refused', reason: 'fenced: the write barrier has ended' }
const NONE = [] as const

/**
 * The write barriers of one partition. While one stands, only its holder changes the keys behind
 * it, and no transaction commits on what it has read there. Keys still expire.
 *
 * A barrier whose lease has run out ends with the first command that it would have stopped. So a
 * holder that was merely slow goes on, unless somebody has written meanwhile.
 *
 * A seal takes the place of all barriers and copy targets. It has no lease, and also stops locks
 * and expiry.
 */
export class Barriers {
  readonly copyTargets: CopyTargets
  readonly #rows: BackupRows
  readonly #time: () => number

  /** `time` returns the group time. */
  constructor(rows: BackupRows, time: () => number) {
    this.#rows = rows
    this.#time = time
    this.copyTargets = new CopyTargets(rows)
  }

  /** Includes those whose lease has run out. */
  get all(): readonly Barrier[] {
    return this.#rows.registry.barriers
  }

  get seal(): StoredSeal {
    return this.#rows.registry.seal
  }

  set seal(seal: StoredSeal) {
    this.#rows.registry.seal = seal
    this.#save(NONE)
  }

  get isSealed(): boolean {
    return isSealedEpoch(this.seal.epoch)
  }

  /** Whether the partition is sealed, and the command would change it without being a copier's. */
  isSealedAgainst({ operation, barrier }: Command): boolean {
    return this.isSealed && barrier !== barrierOfSeal(this.seal.epoch) && changesData(operation)
  }

  /** A barrier that would stop the access at the group time `time`. */
  blockerOf(access: KeyAccess, time: number): Barrier | undefined {
    return this.#inTheWay(access.barrier, keysUsedBy(access)).find((one) => time < one.expiresAt)
  }

  /**
   * Returns undefined if the command may be applied. Otherwise it either `waits` at the leader, or
   * has the returned result.
   */
  admit(command: Command, transactions: Transactions, work?: Work): Result | 'waits' | undefined {
    const { operation, barrier } = command
    const own = barrier === COPIER_BARRIER ? undefined : barrier
    const isOpen = this.all.length + this.copyTargets.all.length === 0 && !this.isSealed
    if (own === undefined && isOpen) return undefined
    // A repeated step of two-phase commit gets the answer of the first.
    if (transactions.part(command) ?? transactions.record(command)) return undefined
    if (this.isSealedAgainst(command)) return stopped(operation)
    if (this.isSealed) return undefined
    if (own !== undefined && isSealBarrier(own)) return FENCED
    // The write was on its way when the copy began. The leader refuses its next attempt.
    if (this.copyTargets.blockerOf(command, work) !== undefined) return stopped(operation)
    const used = keysUsedBy({ operation, work })
    if (used.keys.length + used.spans.length === 0) return undefined
    if (own !== undefined && !this.all.some(({ id }) => id === own)) {
      probe('state: a write comes after the end of its barrier')
      return FENCED
    }
    if (this.#endIfLapsed(this.#inTheWay(own, used))) return undefined
    probe('state: a barrier stops a command')
    return stopped(operation)
  }

  run({ step, id, prefixes }: BarrierStep, transactions: Transactions): Result | Blocked {
    const own = this.all.find((barrier) => barrier.id === id)
    const others = this.all.filter((barrier) => barrier !== own)
    const expiresAt = this.#time() + BARRIER_LEASE_MS
    if (step === 'lower') this.#save(others)
    else if (own !== undefined) this.#save([...others, { ...own, expiresAt }])
    else if (step === 'renew' || !this.#add({ id, prefixes, expiresAt })) return ABSENT
    if (step !== 'raise') return DONE
    // Wait for the transactions that are already prepared behind the barrier, because they may have
    // committed elsewhere. The barrier keeps new ones from preparing.
    const by = transactions.writerIn(prefixes.map(spanOfPrefix))
    return by === undefined ? DONE : { by }
  }

  #add({ id, prefixes, expiresAt }: Barrier): boolean {
    const overlapping = this.#inTheWay(id, { keys: NONE, spans: prefixes.map(spanOfPrefix) })
    if (!this.#endIfLapsed(overlapping)) return false
    if (this.all.length >= BARRIERS_MAX && !this.all.some((one) => this.#endIfLapsed([one])))
      return false
    this.#save([
      ...this.all,
      { id, prefixes: prefixes.map((one) => new Uint8Array(one)), expiresAt }
    ])
    return true
  }

  #inTheWay(own: BarrierId | undefined, { keys, spans }: UsedKeys): readonly Barrier[] {
    const isUsed = (prefix: Uint8Array): boolean =>
      keys.some(({ key }) => startsWith(key, prefix)) ||
      spans.some((span) => overlap(span, spanOfPrefix(prefix)))
    return this.all.filter(({ id, prefixes }) => id !== own && prefixes.some(isUsed))
  }

  /** Ends the barriers if all their leases have run out. Otherwise ends none, and returns false. */
  #endIfLapsed(barriers: readonly Barrier[]): boolean {
    if (barriers.some(({ expiresAt }) => this.#time() < expiresAt)) return false
    if (barriers.length > 0) this.#save(this.all.filter((one) => !barriers.includes(one)))
    return true
  }

  #save(barriers: readonly Barrier[]): void {
    this.#rows.registry.barriers = barriers
    this.#rows.saveRegistry()
  }
}

/**
 * Whether an operation waits at a barrier; otherwise it is aborted. A step of two-phase commit must
 * not wait, because it holds keys in other partitions. Nor must a batch of Redis commands, because
 * that would delay its other calls.
 */
export function waitsAtBarrier(operation: Operation): boolean {
  const isBatch = operation.type === 'store-batch' || operation.type === 'store-chunks'
  return !isBatch && !isRetired(operation) && !isRoundStep(operation)
}

const stopped = (operation: Operation): Result | 'waits' =>
  waitsAtBarrier(operation) ? 'waits' : GUARDED

/** Whether the operation writes a key, or grants or extends a lock. */
function changesData(operation: Operation): boolean {
  switch (operation.type) {
    case 'acquire':
      return !operation.isInternal
    case 'renew':
      return operation.entries.some(({ isInternal }) => !isInternal)
    case 'barrier':
      return operation.step === 'raise'
    case 'store-batch':
      return operation.writes.length > 0
    case 'begin-restore':
    case 'restore':
    case 'store-chunks':
    case 'flush-sections':
      return true
    default:
      return partsOf(operation).some(({ writes }) => writes.length > 0)
  }
}

const beginsBeforeEnd = ({ start }: KeySpan, { end }: KeySpan): boolean =>
  end === undefined || compareBytes(start, end) < 0

const overlap = (a: KeySpan, b: KeySpan): boolean => beginsBeforeEnd(a, b) && beginsBeforeEnd(b, a)

function keysUsedBy({ operation, work }: KeyAccess): UsedKeys {
  switch (operation?.type) {
    case 'restore':
      return { keys: operation.records, spans: NONE }
    case 'store-batch':
      return { keys: [...operation.reads, ...operation.writes], spans: NONE }
    case 'store-chunks':
      return { keys: operation.chunks.flatMap((one) => CHUNK.decode(one).writes), spans: NONE }
    case 'flush-sections':
      return { keys: NONE, spans: operation.sections.map(prefixOfSection).map(spanOfPrefix) }
    default: {
      const { checks = NONE, writes = NONE } = work ?? (operation && partsOf(operation)[0]) ?? {}
      const read = checks.filter((check) => check.type !== 'range' && check.type !== 'lock')
      return { keys: [...read, ...writes], spans: checks.filter(isRangeCheck) }
    }
  }
}
