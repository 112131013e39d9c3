import { unreachable } from '../../../src/base/platform/assert.ts'
import type { Random } from '../../../src/base/platform/random.ts'
import { concatBytes, utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import { type GroupId, groupOfPartition } from '../../../src/base/protocol/ids.ts'
import { partitionOf } from '../../../src/base/protocol/keys/partitioning.ts'
import type { CallOperation, CallOutcome } from '../../../src/client/routing/calls/types.ts'
import { dataKey } from '../../../src/core/state/rows/row-keys.ts'
import { decodeReference, type Location } from '../../../src/core/storage/layout/reference.ts'
import { currentGeneration, statePrefix } from '../../../src/core/storage/layout/store-keys.ts'
import { valueFileName } from '../../../src/core/storage/values/value-files.ts'
import { pick } from '../../../src/testing/simulation/draws.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { awaitIntactStores, settle } from '../harness/liveness.ts'
import { placementProblem } from '../invariants/placement.ts'

/** Flipped bits in the value or in the key, or the loss of the row. */
export type RowDamage = 'value' | 'key' | 'lost'

const KEYS_PER_NODE = 3
const TIMEOUT_MS = 30_000
/** Covers the longest scrub interval of a seed, twice. */
const REPAIRED_MS_MAX = 90_000

export function storeKeyOf({ store }: SimulatedNode, group: GroupId, row: Uint8Array): Uint8Array {
  return concatBytes([statePrefix(group, currentGeneration(store, group)), row])
}

/** The first bytes of a kept value are outdated, so their damage would harm nothing. */
const usedOffset = ({ offset, length, shift }: Location): number =>
  shift === undefined ? offset : offset + length - 1

export function damageRow({ store, disk }: SimulatedNode, key: Uint8Array, kind: RowDamage): void {
  const value = store.get(key)
  if (value === undefined) throw new Error('the row to damage is not stored')
  const flipped = (bytes: Uint8Array) => bytes.with(-1, (bytes.at(-1) as number) ^ 0x40)
  const reference = decodeReference(key, value)
  const lost = { key, value: undefined }
  switch (kind) {
    case 'value':
      if (reference === undefined) return store.alter([{ key, value: flipped(value) }])
      // A node would correct a single bit.
      disk.flipBit(valueFileName(reference.file), 8 * usedOffset(reference) + 1)
      return disk.flipBit(valueFileName(reference.file), 8 * usedOffset(reference))
    case 'key':
      return store.alter([lost, { key: flipped(key), value }])
    case 'lost':
      return store.alter([lost])
    default:
      unreachable(kind)
  }
}

/**
 * Damages other keys on each node of a recovered cluster. Reads, writes, restarts and scrubs then
 * meet the damage. Every call must succeed, and all stores must become intact and equal.
 */
export function checkRepairOfAllReplicas(cluster: SimulatedCluster, random: Random): void {
  const nodes = cluster.intactNodes
  const map = nodes[0]?.server?.membership.map
  if (map === undefined) return
  const seesLowDisk = ({ server }: SimulatedNode): boolean =>
    nodes.some(({ name }) => server?.diskMonitor.levelOf(name) !== 'ok')
  settle(cluster, REPAIRED_MS_MAX, () =>
    nodes.some(seesLowDisk) ? 'a disk is still low' : placementProblem(cluster)
  )
  const calls = new CheckedCalls(cluster)
  const keys = Array.from({ length: KEYS_PER_NODE * nodes.length }, (_, i) => `damaged${i}`)
  for (const key of keys) calls.put(key, 'x'.repeat(pick(random, [1, 100])))
  calls.finish()
  const victims = chooseVictims(cluster, keys, map.settings.partitions)
  cluster.invariants.hasDamage = true
  for (const node of nodes) {
    // A running node cannot tell a lost row from an absent key.
    const isAtRest = random.below(2) === 0
    const kinds: readonly RowDamage[] = isAtRest ? ['value', 'key', 'lost'] : ['value']
    if (isAtRest) node.kill()
    for (const { group, row } of victims.filter((one) => one.node === node))
      damageRow(node, storeKeyOf(node, group, row), pick(random, kinds))
    if (isAtRest) node.boot()
  }
  for (const key of keys) {
    const use = random.below(3)
    if (use === 0) calls.get(key)
    if (use === 1) calls.put(key, 'overwritten')
  }
  cluster.run(random.below(1_500))
  const crashed = pick(random, nodes)
  crashed.kill()
  crashed.boot()
  calls.finish()
  awaitScrubs(cluster)
  for (const key of keys) calls.get(key)
  calls.finish()
  awaitIntactStores(cluster)
}

/** Waits until all replicas have stored the keys, and chooses one of several for each key. */
function chooseVictims(cluster: SimulatedCluster, keys: readonly string[], partitions: number) {
  const nodes = cluster.intactNodes
  const groupOf = (key: string) => groupOfPartition(partitionOf(utf8(key), partitions))
  const holdersOf = (key: string) =>
    nodes.filter(({ server }) => server?.nodeReplicas.get(groupOf(key))?.hasState)
  const isStored = (key: string): boolean =>
    holdersOf(key).every((node) =>
      node.store.get(storeKeyOf(node, groupOf(key), dataKey(utf8(key))))
    )
  // Equal replicas may all lack the last commit, if their leader is not among the intact nodes.
  settle(cluster, TIMEOUT_MS, () => (keys.every(isStored) ? undefined : 'a replica lacks a key'))
  awaitIntactStores(cluster)
  // Further checks of the stores may still wait for a flush.
  for (const { server } of nodes)
    settle(cluster, TIMEOUT_MS, () => (server?.services.flusher.busy ? 'a flush hangs' : undefined))
  return keys.flatMap((key, i) => {
    const [group, holders] = [groupOf(key), holdersOf(key)]
    const node = holders[i % holders.length]
    return node && holders.length > 1 ? [{ node, group, row: dataKey(utf8(key)) }] : []
  })
}

/** Waits until each node has begun and ended a scrub, and has repaired what that found. */
export function awaitScrubs(cluster: SimulatedCluster): void {
  const countOf = ({ server }: SimulatedNode): number => server?.services.scrubber.completed ?? 0
  const before = new Map(cluster.intactNodes.map((node) => [node, countOf(node)]))
  settle(cluster, REPAIRED_MS_MAX, () => {
    const [late] = [...before].find(([node, count]) => countOf(node) < count + 2) ?? []
    if (late !== undefined) return `${late.name} does not scrub`
    return cluster.isHealthy ? undefined : 'damaged replicas are not repaired'
  })
}

/** Concurrent calls of different keys, all of which must succeed. */
export class CheckedCalls {
  readonly #cluster: SimulatedCluster
  readonly #values = new Map<string, string>()
  readonly #problems: string[] = []
  #unanswered = 0

  constructor(cluster: SimulatedCluster) {
    this.#cluster = cluster
  }

  put(key: string, value: string): void {
    this.#values.set(key, value)
    this.#call({ kind: 'mutate', operation: { type: 'put', key: utf8(key), value: utf8(value) } })
  }

  get(key: string): void {
    this.#call({ kind: 'get', key: utf8(key), consistency: 'strong' }, (outcome) => {
      const record = outcome.ok && outcome.kind === 'get' ? outcome.record : undefined
      const value = record && utf8Text(record.value)
      if (value !== this.#values.get(key)) this.#problems.push(`${key} has the value ${value}`)
    })
  }

  finish(): void {
    const problem = () => (this.#unanswered > 0 ? 'calls have no answer' : undefined)
    settle(this.#cluster, 2 * TIMEOUT_MS, problem)
    if (this.#problems.length > 0) throw new Violation(`with damaged rows, ${this.#problems[0]}`)
  }

  #call(operation: CallOperation, check?: (outcome: CallOutcome) => void): void {
    this.#unanswered++
    this.#cluster.clients[0]?.call(operation, TIMEOUT_MS, (outcome) => {
      this.#unanswered--
      if (outcome.ok) check?.(outcome)
      else this.#problems.push(`a ${operation.kind} failed: ${outcome.failure.message}`)
    })
  }
}
