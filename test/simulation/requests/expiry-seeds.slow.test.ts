import { expect, test } from 'vitest'
import { KeyMeshError } from '../../../src/base/protocol/errors.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { scaled, seeds } from '../../scale.ts'
import { toArray } from '../../support/files/workload.ts'
import {
  LOG_COUNTS,
  PARTITIONS,
  type Program,
  runProgram
} from '../../support/simulation/program.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { Swarm } from '../faults/swarm.ts'
import { drawShape } from '../harness/shape.ts'

// Goal: transactions that hold the expiry of keys stay strictly serializable under random faults.
// Method: transactions write numbered reports of the keys that exist. An observer finds a key
// expired, and then reads the latest number. No later report may have that key.

const SEEDS = seeds(scaled(5, 40), 2)
const CALM_MS = 2_000
const CHAOS_MS = scaled(3_000, 12_000)
const RECENT_KEYS = 30

class Workload {
  isRunning = true
  readonly #program: Program
  /** Acknowledged, and never written again except with `keepTtl`. */
  readonly #keys: string[] = []
  /** For each key that was seen expired, the latest report after that. */
  readonly #goneBy = new Map<string, number>()
  #drawn = 0

  constructor(program: Program) {
    this.#program = program
  }

  async run(): Promise<void> {
    const reporters = [0, 1].map(() => this.#repeat(50, (kv) => this.#report(kv)))
    const observers = [0, 1, 2].map(() => this.#repeat(100, (kv) => this.#observe(kv)))
    await Promise.all([this.#repeat(200, (kv) => this.#put(kv)), ...reporters, ...observers])
  }

  /** Returns the number of reports with a key that has expired before their commit. */
  async check(kv: KeyMesh): Promise<number> {
    const reports = await toArray(kv.scan<Report>({ prefix: 'report/', timeout: 60_000 }))
    for (const { number, keys } of reports.map(({ value }) => value)) {
      const gone = keys.filter((key) => (this.#goneBy.get(key) ?? number) < number)
      expect(gone, `keys in report ${number} that were seen expired before it`).toEqual([])
    }
    return reports.filter(({ value }) => value.hasOutlived).length
  }

  #below(limit: number): number {
    return Math.floor(this.#program.runtime.random() * limit)
  }

  async #repeat(pauseMsMax: number, step: (kv: KeyMesh) => Promise<void>): Promise<void> {
    while (this.isRunning) {
      await this.#program.inAnyClient(step).catch((error: unknown) => {
        if (!(error instanceof KeyMeshError) || error.code === 'invalid_argument') throw error
      })
      await this.#program.runtime.sleep(1 + this.#below(pauseMsMax))
    }
  }

  async #put(kv: KeyMesh): Promise<void> {
    const keys = Array.from({ length: 5 }, () => `visit/${this.#drawn++}`)
    await kv.batch(keys.map((put) => ({ put, value: 1, ttl: 1 + this.#below(1_500) })))
    this.#keys.push(...keys)
  }

  async #report(kv: KeyMesh): Promise<void> {
    const [scans, workMs] = [this.#below(2) === 0, 50 + this.#below(250)]
    await kv.transaction(
      async (tx) => {
        const number = ((await tx.get<number>('latest')) ?? 0) + 1
        const entries = scans
          ? await toArray(tx.scan({ prefix: 'visit/' }))
          : await Promise.all(this.#keys.slice(-RECENT_KEYS).map((key) => tx.getEntry(key)))
        const found = entries.filter((entry) => entry !== undefined)
        await this.#program.runtime.sleep(workMs)
        const keys = found.map(({ key }) => key)
        const hasOutlived = found.some(({ expiresIn = Infinity }) => expiresIn < workMs)
        tx.put(`report/${number}`, { number, keys, hasOutlived })
        tx.put('latest', number)
      },
      { timeout: 4_000 }
    )
  }

  async #observe(kv: KeyMesh): Promise<void> {
    const gone = await this.#findGone(kv, this.#keys.slice(-RECENT_KEYS))
    const latest = (await kv.get<number>('latest')) ?? 0
    for (const key of gone) this.#goneBy.set(key, Math.min(latest, this.#goneBy.get(key) ?? latest))
  }

  async #findGone(kv: KeyMesh, keys: readonly string[]): Promise<readonly string[]> {
    const key = keys[this.#below(keys.length)]
    if (key === undefined) return []
    switch (this.#below(4)) {
      case 0:
        return (await kv.get(key)) === undefined ? [key] : []
      case 1: {
        const values = await kv.getMany(keys)
        return keys.filter((_, i) => values[i] === undefined)
      }
      case 2: {
        const shown = (await toArray(kv.scan({ prefix: 'visit/' }))).map((entry) => entry.key)
        return keys.filter((one) => !shown.includes(one))
      }
      default: {
        const ops = [{ put: 'checked', value: 1 }]
        return (await kv.txn({ if: [{ key, exists: false }], ops })).committed ? [key] : []
      }
    }
  }
}

interface Report {
  readonly number: number
  readonly keys: readonly string[]
  readonly hasOutlived: boolean
}

function runSeed(seed: number): Promise<number> {
  let swarm: Swarm
  const beforeBoot = (cluster: SimulatedCluster): void => {
    swarm = new Swarm(cluster)
  }
  const shape = drawShape(new Simulator(`shape ${seed}`).random)
  const options = { ...shape, partitions: PARTITIONS, logs: LOG_COUNTS[seed % 2], beforeBoot }
  return runProgram(`expiry ${seed}`, options, async (program) => {
    const { cluster, runtime } = program
    const workload = new Workload(program)
    const { knobs } = cluster.network
    // A transaction takes many round trips in a row, so with the full loss hardly any would commit.
    knobs.loss /= 10
    runtime.after(CALM_MS, () => swarm.start())
    runtime.after(CALM_MS + CHAOS_MS, () => {
      swarm.stop()
      cluster.network.resetLatency()
      workload.isRunning = false
    })
    await workload.run()
    expect(cluster.network.malformed).toEqual([])
    return await workload.check(await program.connect('checker'))
  })
}

test(
  'no transaction commits with a key that was seen expired, under random faults',
  async () => {
    let outlived = 0
    for (const seed of SEEDS) {
      outlived += await runSeed(seed).catch((cause) => {
        throw new Error(`repeat this failure with TEST_FIRST_SEED=${seed} TEST_SEEDS=1`, { cause })
      })
    }
    expect(outlived).toBeGreaterThan(0)
  },
  SEEDS.length * 60_000
)
