import process from 'node:process'
import { type Random, seededRandom } from '../../src/base/platform/random.ts'
import { sum } from '../../src/base/platform/sum.ts'
import type { Layout } from '../../src/core/placement/consistent-hashing/layout.ts'
import {
  type LayoutInput,
  planByCount,
  rebalance
} from '../../src/core/placement/sizes/cost-planner.ts'
import { costsOf, heldBy } from '../../src/core/placement/sizes/costs.ts'
import { readNumberFlags } from '../rig/flags.ts'
import { terminalTable } from '../rig/report.ts'
import { atMost, isMet, verdictTable } from '../rig/verdicts.ts'

// `npm run bench -- balance`: the planner alone, on skewed data that was placed by count.

const SETTINGS = { partitions: 64, replicas: 3, placement: 'sets' } as const
const NODES = [5, 6, 7, 9, 12]
const GIB = 2 ** 30

const { draws } = readNumberFlags('balance', {
  draws: { default: 40, about: 'random placements of the tenants, for each row' }
})

const each = (size: (partition: number) => number): number[] =>
  Array.from({ length: SETTINGS.partitions }, (_, p) => GIB * size(p))

/** Puts items of these sizes into random partitions, each of which also has `rest`. */
function scatter(random: Random, sizes: readonly number[], rest = 0): number[] {
  const homes = sizes.map(() => random.below(SETTINGS.partitions))
  return each((p) => rest + sum(sizes.filter((_, i) => homes[i] === p)))
}

const DATA: Readonly<Record<string, (random: Random) => number[]>> = {
  'a table of 8 shards': (random) => scatter(random, Array(8).fill(10)),
  '200 tenants, Zipf': (random) =>
    scatter(
      random,
      Array.from({ length: 200 }, (_, i) => 20 / (i + 1))
    ),
  'a Redis database with 40%': (random) => scatter(random, [40], 60 / SETTINGS.partitions)
}

/** The first three are the fullest node as a multiple of the mean. */
function balanceOnce(input: LayoutInput, bytes: readonly number[]) {
  const { current, nodes } = input
  const next = rebalance(input, current, costsOf(input, { bytes })) ?? current
  const mean = (SETTINGS.replicas * sum(bytes)) / nodes.length
  const fullest = (layout: Layout): number => Math.max(...heldBy(layout, bytes).values()) / mean
  const added = next.map((ids, p) => ids.filter((id) => !current[p]?.includes(id)))
  const copied = sum([...heldBy(added, bytes).values()])
  // No plan reaches these loads with less than what the nodes gain.
  const held = heldBy(current, bytes)
  const gains = Array.from(heldBy(next, bytes), ([id, own]) =>
    Math.max(0, own - (held.get(id) ?? 0))
  )
  // Some node has this many replicas of the i + 1 largest partitions.
  const crowded = (i: number): number => Math.ceil(((i + 1) * SETTINGS.replicas) / nodes.length)
  const sorted = bytes.toSorted((a, b) => b - a)
  const bound = Math.max(...sorted.map((_, i) => sum(sorted.slice(i + 1 - crowded(i), i + 1))))
  return {
    before: fullest(current),
    after: fullest(next),
    least: Math.max(1, bound / mean),
    copies: copied === 0 ? 1 : copied / sum(gains)
  }
}

type Result = ReturnType<typeof balanceOnce>

function cellOf(results: readonly Result[], field: keyof Result): string {
  const sorted = results.map((result) => result[field]).sort((a, b) => a - b)
  return `${sorted[sorted.length >> 1]?.toFixed(2)} (${sorted.at(-1)?.toFixed(2)})`
}

const table = terminalTable([
  'data',
  'nodes',
  'by count',
  'by size',
  'lower bound',
  'copied ÷ least'
])
const all: Result[] = []
for (const [name, draw] of Object.entries(DATA)) {
  for (const length of NODES) {
    const nodes = Array.from({ length }, (_, i) => ({ id: `n${i}`, zone: '' }))
    const current = planByCount({ nodes, settings: SETTINGS, current: [], previous: undefined })
    const input = { nodes, settings: SETTINGS, current, previous: current }
    const results = Array.from({ length: draws }, (_, i) =>
      balanceOnce(input, draw(seededRandom(`${i}`)))
    )
    const fields = ['before', 'after', 'least', 'copies'] as const
    table.push([name, length, ...fields.map((field) => cellOf(results, field))])
    all.push(...results)
  }
}
const worst = (of: (result: Result) => number): number => Math.max(...all.map(of))
const verdicts = [
  atMost(
    'fullest node',
    worst(({ after, least }) => after / least),
    1.2,
    'times the lower bound'
  ),
  atMost(
    'copied bytes',
    worst(({ copies }) => copies),
    2,
    'times the least'
  )
]
console.log('The fullest node as a multiple of the mean: the median and the worst of all draws.')
console.log(`${table}\n${verdictTable(verdicts)}`)
process.exitCode = verdicts.every(isMet) ? 0 : 1
