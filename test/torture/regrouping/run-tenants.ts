import { createHash } from 'node:crypto'
import { runInSandbox } from '../../../cluster/sandbox.ts'
import { sum } from '../../../src/base/platform/sum.ts'
import type { ClusterStatus } from '../../../src/base/protocol/inspection/api.ts'
import { partitionOf } from '../../../src/client/index.ts'
import { type Operator, PhaseFailure } from './operator.ts'
import { phase, readSeed, runPhases } from './run-phases.ts'

// This test gives six nodes 200 tenants of Zipf sizes, and grows them to nine and
// shrinks them to five under the torture test, with kills. The nodes must be even each time.

const TOPOLOGY = { nodes: 6, replicas: 3, partitions: 64 }
const VALUE_BYTES = 256 * 1024
const CALLERS = 8
const RATIO_MAX = 1.2
/** About 300 MiB, of which the largest tenant has a sixth. */
const KEYS = Array.from({ length: 200 }, (_, tenant) =>
  Array.from({ length: Math.round(200 / (tenant + 1)) }, (_, i) => `{tenant${tenant}}/${i}`)
).flat()

const contentOf = (key: string): Buffer =>
  createHash('shake128', { outputLength: VALUE_BYTES }).update(key).digest()

async function forEachKey(call: (key: string) => Promise<unknown>): Promise<void> {
  const left = KEYS.values()
  const caller = async (): Promise<void> => {
    for (const key of left) await call(key)
  }
  await Promise.all(Array.from({ length: CALLERS }, caller))
}

/** Counts what was written, and does not trust the sizes that the nodes report. */
function isEven({ nodes: all, partitions }: ClusterStatus, count: number): boolean {
  const nodes = all.filter(({ state }) => state !== 'removed')
  const holders = KEYS.flatMap((key) => partitions[partitionOf(key, partitions.length)]?.replicas)
  const held = nodes.map(({ id }) => holders.filter((one) => one?.node === id).length)
  return nodes.length === count && Math.max(...held) <= (RATIO_MAX * sum(held)) / nodes.length
}

const awaitEven = (operator: Operator, count: number): Promise<void> =>
  operator.awaitSettled(`${count} even nodes`, (status) => isEven(status, count))

async function fill(operator: Operator): Promise<void> {
  const kv = await operator.connect()
  await forEachKey((key) => kv.put(key, contentOf(key))).finally(() => kv.close())
  await operator.killOne()
}

async function grow(operator: Operator): Promise<void> {
  await operator.killDuringMoves(() => operator.growTo(9))
  await awaitEven(operator, 9)
}

async function shrink(operator: Operator): Promise<void> {
  await operator.shrinkTo(5)
  await awaitEven(operator, 5)
  const kv = await operator.connect()
  await forEachKey(async (key) => {
    const value = await kv.get(key)
    if (!value || !contentOf(key).equals(value)) throw new PhaseFailure(`${key} has changed`)
  }).finally(() => kv.close())
}

const seed = readSeed('test/torture/regrouping/run-tenants.ts')
const phases = [phase('fill', fill), phase('grow', grow), phase('shrink', shrink)]
if (seed !== undefined)
  await runInSandbox((sandbox) =>
    runPhases(sandbox, seed, { phases, topology: TOPOLOGY, nodesMax: 9 })
  )
