import type { Random } from '../../../src/base/platform/random.ts'
import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import type { RetiredStep } from '../../../src/base/protocol/commit/retired-steps.ts'
import type { WorkCheck } from '../../../src/base/protocol/commit/transaction.ts'
import { type GroupId, groupOfPartition } from '../../../src/base/protocol/ids.ts'
import type { DataOperation } from '../../../src/base/protocol/keys/operation.ts'
import { partitionOf } from '../../../src/base/protocol/keys/partitioning.ts'
import { spanOfPrefix } from '../../../src/base/protocol/reads/scan.ts'
import type { CallOf, CallOperation, CallOutcome } from '../../../src/client/routing/calls/types.ts'
import { isSavedRow } from '../../../src/core/state/backup/rows.ts'
import { isPageRow } from '../../../src/core/state/redis/pages.ts'
import { DATA_PREFIX, isBlockKey, userKeyOf } from '../../../src/core/state/rows/row-keys.ts'
import type { StateMachine } from '../../../src/core/state/state-machine.ts'
import { subKeyOf } from '../../../src/core/storage/layout/store-keys.ts'
import type { RedisService } from '../../../src/interfaces/redis/service.ts'
import { pick } from '../../../src/testing/simulation/draws.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import { plainReply } from '../../support/redis/plain-reply.ts'
import { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { storedRowsOf, type TypeWithRows } from '../faults/entry-rows.ts'
import { awaitIntactStores, settle } from '../harness/liveness.ts'
import { damageRow } from './row-damage.ts'

// Goal: with one replica, no entry ends the node when its values are lost. Each key then has the
// right value or fails, and the node is whole again once those that fail are deleted. Method: one
// small cluster for each case, whose rows are damaged when the entry is committed.

export interface LossOptions {
  /** `replay` damages the rows after the entry, and kills the node before it flushes. */
  readonly moment: 'apply' | 'replay'
  /** Whether even the smallest records are in value files. */
  readonly isInFiles: boolean
  readonly hasHistory: boolean
}

interface Case {
  readonly logs?: number
  readonly needsHistory?: true
  /** Whether the entry needs no value, so that no key may fail afterwards. */
  readonly isBlind?: true
  prepare?(run: LossRun): void
  /** Returns whether the node has acknowledged the change. */
  act(run: LossRun): boolean
  /** The keys that differ from INITIAL afterwards. */
  readonly after: Readonly<Record<string, string | undefined>>
}

const PARTITIONS = 4
const TIMEOUT_MS = 20_000
const FLUSHED_MS = 2_500
const DAMAGED = Symbol('damaged')
const groupOf = (key: string): GroupId => groupOfPartition(partitionOf(utf8(key), PARTITIONS))
/** `a` and `b` are in different partitions. A Redis key is named by the command that reads it. */
const INITIAL: Readonly<Record<string, string | undefined>> = {
  a: '1',
  b: '2',
  ...Object.fromEntries(Array.from({ length: 8 }, (_, i) => [`other${i}`, 'kept']))
}
const [STRING, HASH] = ['get string', 'hget hash field7']
const FIELDS = Array.from({ length: 300 }, (_, i) => `field${i} ${'v'.repeat(60)}`).join(' ')
const BACKUP = { type: 'backup', id: 'ab'.repeat(16), prefix: utf8(''), pauseMs: 0 } as const

const put = (key: string, value: string) =>
  ({ type: 'put', key: utf8(key), value: utf8(value) }) as const
const increment = (key: string) => ({ type: 'increment', key: utf8(key), by: 10 }) as const
const hasValue = (key: string, value: string) => ({ ...put(key, value), type: 'value' }) as const

const ADDS: Case = {
  act: (run) => run.transact([], [increment('a'), increment('b')]),
  after: { a: '11', b: '12' }
}
const COMPARES: Case = {
  act: (run) => run.transact([hasValue('a', '1')], [put('a', 'new'), put('b', 'new')]),
  after: { a: 'new', b: 'new' }
}
const MISMATCHES: Case = {
  act: (run) => run.transact([hasValue('a', 'other')], [put('b', 'new')]),
  after: {}
}
const REPLACES: Case = {
  isBlind: true,
  act: (run) => run.transact([], [put('a', 'new'), { type: 'delete', key: utf8('b') }]),
  after: { a: 'new', b: undefined }
}
const TRANSACTIONS = [ADDS, COMPARES, MISMATCHES, REPLACES]
const inTwoPhases = (cases: readonly Case[]) => cases.map((one) => ({ ...one, logs: PARTITIONS }))
const withRecord = (one: Case): Case => ({
  ...one,
  logs: PARTITIONS,
  prepare: (run) => {
    run.isIdempotent = true
  }
})

const leased = (ttlMs: number, act: Case['act']): Case => ({
  isBlind: true,
  prepare: (run) => run.lease('a', ttlMs),
  act,
  after: { a: undefined }
})

const redis = (command: string, after: Case['after']): Case => ({
  prepare: (run) => {
    run.redis('set string old')
    run.redis(`hset hash ${FIELDS}`)
    Object.assign(run.before, { [STRING]: 'old', [HASH]: 'v'.repeat(60) })
  },
  act: (run) => run.redis(command) !== DAMAGED,
  after
})
const FLUSH: Case = {
  ...redis('flushdb', { [STRING]: undefined, [HASH]: undefined }),
  isBlind: true
}

const withSavedRow = (act: Case['act']): Case => ({
  isBlind: true,
  prepare: (run) => {
    run.mutate({ ...BACKUP, step: 'begin' }, groupOf('a'))
    run.mutate(put('a', '1'))
  },
  act,
  after: {}
})

/** Its rows are neither values nor copies of them. The only replica cannot do without those. */
const NO_VALUES: readonly Case[] = []

/** A RESOLVE applies the same intents as that of a round. */
export const CASES: {
  readonly [Type in Exclude<TypeWithRows, RetiredStep['type'] | 'resolve'>]: readonly Case[]
} = {
  put: [{ isBlind: true, act: (run) => run.mutate(put('a', 'new')), after: { a: 'new' } }],
  delete: [
    {
      isBlind: true,
      act: (run) => run.mutate({ type: 'delete', key: utf8('a') }),
      after: { a: undefined }
    }
  ],
  increment: [{ act: (run) => run.mutate(increment('a')), after: { a: '11' } }],
  touch: [
    {
      prepare: (run) => run.mutate({ ...put('a', '1'), ttlMs: 12_000 }),
      act: (run) => run.mutate({ type: 'touch', key: utf8('a') }) && run.wait(12_000),
      after: {}
    }
  ],
  'write-batch': [
    { act: (run) => run.batch([increment('a'), increment('b')]), after: { a: '11', b: '12' } },
    {
      isBlind: true,
      act: (run) => run.batch([put('a', 'new'), { type: 'delete', key: utf8('b') }]),
      after: { a: 'new', b: undefined }
    }
  ],
  clear: [{ isBlind: true, act: (run) => run.clear('a'), after: { a: undefined } }],
  claim: NO_VALUES,
  once: [
    {
      act: (run) =>
        run.mutate({ type: 'once', idempotency: run.idempotency(), operation: increment('a') }),
      after: { a: '11' }
    }
  ],
  sweep: [
    {
      isBlind: true,
      prepare: (run) => run.mutate({ ...put('a', '1'), ttlMs: 8_000 }),
      act: (run) => run.wait(8_000),
      after: { a: undefined }
    }
  ],
  history: NO_VALUES,
  transact: TRANSACTIONS,
  abort: NO_VALUES,
  'prepare-round': inTwoPhases([ADDS, REPLACES]),
  'decide-round': [...inTwoPhases([ADDS, REPLACES]), ...TRANSACTIONS.map(withRecord)],
  'resolve-round': inTwoPhases([ADDS, REPLACES]),
  renew: NO_VALUES,
  release: [leased(600_000, (run) => run.release('a'))],
  expire: [leased(6_000, (run) => run.wait(12_000))],
  backup: [withSavedRow((run) => run.mutate({ ...BACKUP, step: 'renew' }, groupOf('a')))],
  'rewind-backup': [
    {
      needsHistory: true,
      isBlind: true,
      prepare: (run) => {
        run.stamp = run.stateOf('a').stamps.closed
        for (const value of ['x'.repeat(9_000), '1']) run.mutate(put('a', value))
      },
      act: (run) => run.mutate({ ...BACKUP, step: 'begin', stamp: run.stamp }, groupOf('a')),
      after: {}
    }
  ],
  'purge-backup': [withSavedRow((run) => run.mutate({ ...BACKUP, step: 'release' }, groupOf('a')))],
  'begin-restore': [
    leased(600_000, (run) => {
      const begin = { source: BACKUP.id, prefix: utf8(''), counter: 1 }
      return run.mutate({ type: 'begin-restore', ...begin }, groupOf('a'))
    })
  ],
  restore: [
    {
      isBlind: true,
      act: (run) =>
        run.mutate(
          { type: 'restore', followsPage: false, records: [put('a', 'new')] },
          groupOf('a')
        ),
      after: { a: 'new' }
    }
  ],
  barrier: NO_VALUES,
  seal: NO_VALUES,
  'copy-target': NO_VALUES,
  'store-batch': [
    redis('append string er', { [STRING]: 'older' }),
    redis('hset hash field7 new', { [HASH]: 'new' })
  ],
  'apply-chunk': [redis(`hset hash ${FIELDS.replaceAll('v', 'w')}`, { [HASH]: 'w'.repeat(60) })],
  'sweep-pages': [{ ...redis('del hash', { [HASH]: undefined }), isBlind: true }],
  'flush-sections': [FLUSH],
  'sweep-sections': [FLUSH]
}

/** The records of the case, pages, blocks of the history, and the rows that a backup has saved. */
function isVictim(row: Uint8Array, { after }: Case): boolean {
  if (row[0] !== DATA_PREFIX[0]) return isPageRow(row) || isBlockKey(row) || isSavedRow(row)
  const names = Object.keys(after).map((key) => key.replace(/^\w+ (\w+).*/, '{redis:0}$1'))
  return (names.length > 0 ? names : ['a']).includes(utf8Text(userKeyOf(row)) ?? '')
}

/** Runs one case of a random kind of entry. */
export function checkRandomLoss(random: Random): void {
  const [type, cases] = pick(
    random,
    Object.entries(CASES).filter(([, all]) => all.length > 0)
  )
  const moment = pick(random, ['apply', 'replay'] as const)
  const options = { moment, isInFiles: random.below(2) === 0, hasHistory: random.below(2) === 0 }
  checkLoss(`${random.below(2 ** 30)}`, type as TypeWithRows, pick(random, cases), options)
}

export function checkLoss(seed: string, type: TypeWithRows, one: Case, options: LossOptions): void {
  const run = new LossRun(seed, type, one, options)
  try {
    run.check(one)
  } catch (error) {
    if (!(error instanceof Violation)) throw error
    const message = `${type} over lost values ${JSON.stringify(options)}: ${error.message}`
    throw new Violation(message, { cause: error })
  }
}

class LossRun {
  readonly before = { ...INITIAL }
  isIdempotent = false
  stamp = 0
  readonly #cluster: SimulatedCluster
  readonly #node: SimulatedNode
  readonly #type: TypeWithRows
  readonly #moment: LossOptions['moment']
  readonly #damaged = new Set<string>()
  #token = 0

  constructor(seed: string, type: TypeWithRows, one: Case, options: LossOptions) {
    const inFiles = options.isInFiles ? { mediumValueBytes: 1, largeValueBytes: 64 } : {}
    const inChunks = type === 'apply-chunk' ? { redisInlineUnitsMax: 0, redisChunkRowsMax: 1 } : {}
    this.#cluster = new SimulatedCluster(new Simulator(seed), {
      nodes: 1,
      replicas: 1,
      partitions: PARTITIONS,
      logs: one.logs ?? 1,
      clients: 1,
      history: options.hasHistory || one.needsHistory ? { historyMs: 3_600_000 } : undefined,
      limits: { ...inFiles, ...inChunks }
    })
    this.#node = this.#cluster.nodes[0] as SimulatedNode
    this.#type = type
    this.#moment = options.moment
    // The other invariants compare each state with one that has all its values.
    this.#cluster.invariants.markCorrupted(this.#node.name)
  }

  check(one: Case): void {
    const [cluster, node] = [this.#cluster, this.#node]
    cluster.boot()
    this.#awaitHealth()
    for (const [key, value] of Object.entries(INITIAL)) this.mutate(put(key, value as string))
    one.prepare?.(this)
    cluster.run(FLUSHED_MS)
    // This empties the caches.
    this.#restart()
    this.#arm(one)
    const isAcknowledged = one.act(this)
    cluster.run(2 * FLUSHED_MS)
    if (this.#damaged.size === 0) throw new Violation('no such entry had a value to damage')
    this.#verify(one, isAcknowledged)
    this.#restart()
    for (const key of this.#verify(one, isAcknowledged)) this.#delete(key)
    const isWhole = () => [...this.#replicas].every(({ state }) => state.quarantine === undefined)
    settle(cluster, TIMEOUT_MS, () => (isWhole() ? undefined : `${node.name} keeps a quarantine`))
    this.#restart()
    cluster.run(FLUSHED_MS)
    awaitIntactStores(cluster)
  }

  #arm(one: Case): void {
    const { steps, sim } = this.#cluster
    const disarm = steps.beforeApply((node, log, entry) => {
      const all = storedRowsOf(node, log, entry, [this.#type])
      const rows = all.filter((key) => isVictim(subKeyOf(key), one))
      if (rows.length === 0) return
      disarm()
      const damage = (): void => {
        for (const key of rows) {
          if (this.#damaged.has(key.join()) || node.store.get(key) === undefined) continue
          this.#damaged.add(key.join())
          damageRow(node, key, 'value')
        }
      }
      if (this.#moment === 'apply') return damage()
      // No flush ends before the crash.
      node.store.delayMs = 1_000
      sim.schedule(sim.spawn('crash'), 100, 'crash after the entry', () => {
        node.kill()
        node.store.delayMs = 0
        damage()
        node.boot()
      })
    })
  }

  /** Returns the keys that fail. */
  #verify({ after, isBlind }: Case, isAcknowledged: boolean): readonly string[] {
    this.#awaitHealth()
    const expected = { ...this.before, ...after }
    const found = Object.keys(expected).map((key) => [key, this.#read(key)] as const)
    const failing = found.filter(([, value]) => value === DAMAGED).map(([key]) => key)
    const needless = failing.find((key) => (isBlind && isAcknowledged) || key.startsWith('other'))
    if (needless !== undefined) throw new Violation(`${needless} cannot be read`)
    const matches = (values: typeof expected): boolean =>
      found.every(([key, value]) => value === DAMAGED || value === values[key])
    if (matches(expected) || (!isAcknowledged && matches(this.before))) return failing
    throw new Violation(
      `the keys are ${JSON.stringify(found.filter(([key]) => !key.startsWith('other')))}`
    )
  }

  #read(key: string): string | undefined | typeof DAMAGED {
    if (key.includes(' ')) return this.redis(key)
    const outcome = this.#call({ kind: 'get', key: utf8(key), consistency: 'strong' })
    if (outcome.ok && outcome.kind === 'get')
      return outcome.record && utf8Text(outcome.record.value)
    if (!outcome.ok && outcome.failure.message.includes('damaged')) return DAMAGED
    throw new Violation(`a get of ${key} has the outcome ${JSON.stringify(outcome)}`)
  }

  #delete(key: string): void {
    const isDeleted = key.includes(' ')
      ? this.redis(`del ${key.split(' ')[1]}`) !== DAMAGED
      : this.mutate({ type: 'delete', key: utf8(key) })
    if (!isDeleted) throw new Violation(`${key} cannot be deleted`)
  }

  get #replicas() {
    return this.#node.server?.nodeReplicas.replicas() ?? []
  }

  #restart(): void {
    this.#node.kill()
    this.#node.boot()
    this.#awaitHealth()
  }

  #awaitHealth(): void {
    const cluster = this.#cluster
    settle(cluster, TIMEOUT_MS, () => (cluster.isHealthy ? undefined : 'the node does not serve'))
  }

  #call(operation: CallOperation): CallOutcome {
    let outcome: CallOutcome | undefined
    this.#cluster.clients[0]?.call(operation, TIMEOUT_MS, (result) => {
      outcome = result
    })
    settle(this.#cluster, 2 * TIMEOUT_MS, () => (outcome ? undefined : 'a call has no answer'))
    return outcome as CallOutcome
  }

  stateOf(key: string): StateMachine {
    return this.#node.server?.nodeReplicas.get(groupOf(key))?.state as StateMachine
  }

  wait(ms: number): true {
    this.#cluster.run(ms)
    return true
  }

  mutate(operation: CallOf<'mutate'>['operation'], group?: GroupId): boolean {
    const outcome = this.#call({ kind: 'mutate', operation, ...(group && { group }) })
    return outcome.ok && outcome.kind === 'mutate' && outcome.result.type !== 'refused'
  }

  batch(operations: readonly DataOperation[]): boolean {
    const writes = operations.map((operation) => ({
      group: groupOfPartition(partitionOf(operation.key, PARTITIONS)),
      operation
    }))
    const operation = { type: 'write-batch', writes } as const
    const outcome = this.#call({ kind: 'write-batch', group: groupOf('a'), operation })
    if (!outcome.ok || outcome.kind !== 'write-batch') return false
    return writes.every((_, i) => (outcome.outcomes[i]?.result.type ?? 'refused') !== 'refused')
  }

  clear(prefix: string): boolean {
    const operation = { type: 'clear', span: spanOfPrefix(utf8(prefix)), keysMax: 8 } as const
    return this.#call({ kind: 'clear', group: groupOf(prefix), operation }).ok
  }

  idempotency() {
    const notAfter = this.stateOf('a').time + 60_000
    return { key: utf8('a'), digest: new Uint8Array(32), notAfter }
  }

  transact(checks: readonly WorkCheck[], writes: readonly DataOperation[]): boolean {
    const idempotent = { idempotency: this.idempotency(), responseData: utf8('') }
    const more = this.isIdempotent ? { idempotent } : {}
    const outcome = this.#call({ kind: 'transact', checks, writes, ...more })
    return outcome.ok && outcome.kind === 'transact' && outcome.decision.type === 'committed'
  }

  lease(key: string, ttlMs: number): void {
    const lock = { key: utf8(key), isInternal: false }
    const operation = { type: 'acquire', ...lock, shared: false, wait: false, ttlMs } as const
    const outcome = this.#call({ kind: 'mutate-lock', operation: { ...operation, owner: '' } })
    if (outcome.ok && outcome.kind === 'mutate-lock' && outcome.result.type === 'granted')
      this.#token = outcome.result.token
    const fence = { type: 'lock', ...lock, token: this.#token, leasedKey: lock.key } as const
    if (!this.transact([fence], [put(key, '1')])) throw new Violation(`${key} is not leased`)
  }

  release(key: string): boolean {
    const lock = { key: utf8(key), isInternal: false, token: this.#token }
    return this.#call({ kind: 'mutate-lock', operation: { type: 'release', ...lock } }).ok
  }

  /** Returns DAMAGED also if the node is killed before it replies. */
  redis(command: string): string | undefined | typeof DAMAGED {
    const { process, features } = this.#node
    let reply: ReturnType<typeof plainReply> | undefined
    features?.redis.use((service: RedisService) =>
      service.openSession().run(0, command.split(' '), (result) => {
        reply = plainReply(result)
      })
    )
    const isOver = (): boolean => reply !== undefined || this.#node.process !== process
    settle(this.#cluster, 2 * TIMEOUT_MS, () => (isOver() ? undefined : 'Redis does not reply'))
    if (reply === null) return undefined
    if (reply === undefined || String(reply).includes('damaged')) return DAMAGED
    if (!String(reply).startsWith('-')) return String(reply)
    throw new Violation(`${command.slice(0, 20)} has the reply ${JSON.stringify(reply)}`)
  }
}
