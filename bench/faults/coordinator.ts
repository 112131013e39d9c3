import { setTimeout as wait } from 'node:timers/promises'
import { type KeyMesh, KeyMeshError } from 'keymesh'
import type { ProcessCluster } from '../../cluster/process-cluster.ts'
import type { Sandbox } from '../../cluster/sandbox.ts'
import { partitionOf } from '../../src/base/protocol/partitioning.ts'
import { rounded } from '../rig/figures.ts'
import { openClient, restartUntilLeading, startRestartable } from '../rig/keymesh.ts'
import { keyOfEach } from '../rig/keys.ts'
import { atLeast, atMost, type Verdict } from '../rig/verdicts.ts'
import { type CallResult, Log, Loops } from './callers.ts'
import { firstWrite } from './first-write.ts'
import type { Options } from './options.ts'

/** Milliseconds from SIGKILL to the first acknowledged write, begun after the kill; sorted. */
export interface CoordinatorKill {
  readonly node: number
  /** Transactions in flight that the killed node coordinated. */
  readonly transactions: number
  /** For their keys in partitions that other nodes lead. */
  readonly heldMs: readonly number[]
  /** For their keys in partitions that the killed node led. */
  readonly ledMs: readonly number[]
  /** For one untouched key in each partition that the node led: plain failover time. */
  readonly failoverMs: readonly number[]
  /** For one untouched key in each partition that other nodes lead. */
  readonly othersMs: readonly number[]
  /** Baseline: the same writes just before the kill. */
  readonly beforeMs: readonly number[]
}

export interface Coordinator {
  readonly kills: readonly CoordinatorKill[]
  /** Maxima over all kills. */
  readonly worst: {
    readonly heldMs: number
    readonly ledMs: number
    readonly failoverMs: number
    readonly othersMs: number
    readonly beforeMs: number
    /** The maximum of `othersMs` minus that of `beforeMs`, within one kill. */
    readonly addedMs: number
  }
  /** Transactions in flight at a kill. `load` counts all others. */
  readonly struck: { readonly requests: number; readonly failed: Log['failed'] }
  readonly load: { readonly requests: number; readonly failed: Log['failed'] }
}

interface Transaction {
  readonly keys: readonly [string, string]
  readonly partitions: readonly [number, number]
}

const CALLERS = 24
/** Enough keys that the few concurrent transactions rarely conflict. */
const KEYS = 5_000
const PAUSE_MS = 2
const CALM_MS = 2_000
/** Allows for the CPU time that the elections of other partitions take. */
const ADDED_S_MAX = 0.5
const VALUE = new Uint8Array(100).fill(0x61)

/** Kills coordinators under a light load of transactions, and writes to the keys they held. */
export async function coordinator(sandbox: Sandbox, options: Options): Promise<Coordinator> {
  // A transaction within one log has no coordinator.
  const shape = { ...options, logs: options.partitions }
  const cluster = await startRestartable(sandbox, 'coordinator', shape)
  const load = new TransactionLoad(await openClient(cluster.seeds), options.partitions)
  // A separate client writes after the kill, so it knows nothing of the transactions in flight.
  const kv = await openClient(cluster.seeds)
  const kills: CoordinatorKill[] = []
  for (let i = 0; i < options.kills; i++) {
    load.go()
    await wait(CALM_MS)
    const kill = await killOne({ cluster, kv, load }, i % options.nodes)
    kills.push(kill)
    logProgress(i, options, kill)
  }
  await load.stop()
  await kv.close()
  await cluster.stop()
  return {
    kills,
    worst: {
      heldMs: longest(kills.flatMap(({ heldMs }) => heldMs)),
      ledMs: longest(kills.flatMap(({ ledMs }) => ledMs)),
      failoverMs: longest(kills.flatMap(({ failoverMs }) => failoverMs)),
      othersMs: longest(kills.flatMap(({ othersMs }) => othersMs)),
      beforeMs: longest(kills.flatMap(({ beforeMs }) => beforeMs)),
      addedMs: longest(kills.map(({ othersMs, beforeMs }) => longest(othersMs) - longest(beforeMs)))
    },
    struck: { requests: load.struck.requests, failed: load.struck.failed },
    load: { requests: load.calm.requests, failed: load.calm.failed }
  }
}

function logProgress(i: number, { kills }: Options, kill: CoordinatorKill): void {
  const { node, transactions, heldMs, ledMs, failoverMs, othersMs } = kill
  const ms = (times: readonly number[]): string => `${longest(times).toFixed(0)} ms`
  console.error(
    `kill ${i + 1} of ${kills}: node ${node}, ${transactions} transactions; longest: ` +
      `held ${ms(heldMs)}, led ${ms(ledMs)}, failover ${ms(failoverMs)}, others ${ms(othersMs)}`
  )
}

function longest(times: readonly number[]): number {
  return Math.max(0, ...times)
}

/** Callers that repeatedly write two keys of two partitions in one transaction. */
class TransactionLoad {
  /** The transactions that were in flight at `hold`. */
  readonly struck = new Log()
  readonly calm = new Log()
  readonly #kv: KeyMesh<Uint8Array>
  readonly #partitions: number
  readonly #underWay = new Set<Transaction>()
  readonly #struck = new WeakSet<Transaction>()
  readonly #loops = new Loops()
  #drawn = 0
  #entryNode = Promise.withResolvers<void>()

  constructor(kv: KeyMesh<Uint8Array>, partitions: number) {
    this.#kv = kv
    this.#partitions = partitions
    for (let i = 0; i < CALLERS; i++) this.#addCaller()
  }

  go(): void {
    this.#entryNode.resolve()
  }

  /** Starts no transaction until `go`. Returns those in flight. */
  hold(): Transaction[] {
    this.#entryNode = Promise.withResolvers()
    for (const one of this.#underWay) this.#struck.add(one)
    return [...this.#underWay]
  }

  async stop(): Promise<void> {
    const stopped = this.#loops.stop()
    this.go()
    await stopped
    await this.#kv.close()
  }

  #addCaller(): void {
    let current: Transaction | undefined
    const call = async (): Promise<CallResult> => {
      await this.#entryNode.promise
      const transaction = this.#draw()
      current = transaction
      this.#underWay.add(transaction)
      const ended = await commit(this.#kv, transaction)
      this.#underWay.delete(transaction)
      return ended
    }
    this.#loops.add({
      call,
      pauseMs: () => PAUSE_MS,
      record: (sample) => {
        const isInterrupted = current !== undefined && this.#struck.has(current)
        const log = isInterrupted ? this.struck : this.calm
        log.add(sample)
      }
    })
  }

  #draw(): Transaction {
    const first = this.#key()
    for (;;) {
      const second = this.#key()
      if (second.partition === first.partition) continue
      const keys = [first.key, second.key] as const
      return { keys, partitions: [first.partition, second.partition] }
    }
  }

  #key(): { readonly key: string; readonly partition: number } {
    const key = `coordinator/${(this.#drawn++ * 7_919) % KEYS}`
    return { key, partition: partitionOf(Buffer.from(key), this.#partitions) }
  }
}

async function commit(kv: KeyMesh<Uint8Array>, { keys }: Transaction): Promise<CallResult> {
  try {
    await kv.batch(keys.map((put) => ({ put, value: VALUE })))
    return { code: '', message: '' }
  } catch (error) {
    if (!(error instanceof KeyMeshError)) throw error
    return { code: error.code, message: error.message }
  }
}

interface Context {
  readonly cluster: ProcessCluster
  readonly kv: KeyMesh<Uint8Array>
  readonly load: TransactionLoad
}

async function killOne({ cluster, kv, load }: Context, victim: number): Promise<CoordinatorKill> {
  const led = new Set(await cluster.ledBy(victim))
  const untouched = keyOfEach(cluster.partitions)
  const others = untouched.filter((_, partition) => !led.has(partition))
  const beforeMs = await times(kv, untouched)
  cluster.nodes[victim]?.kill('SIGKILL')
  // The anchor is the lowest group of a transaction, and its leader coordinates.
  const coordinated = load.hold().filter(({ partitions }) => led.has(Math.min(...partitions)))
  const touched = new Map(
    coordinated.flatMap(({ keys, partitions }) =>
      keys.map((key, i) => [key, led.has(partitions[i] ?? 0)] as const)
    )
  )
  const where = (wasLed: boolean): string[] => {
    return [...touched].flatMap(([key, isLed]) => (isLed === wasLed ? [key] : []))
  }
  const [heldMs, ledMs, failoverMs, othersMs] = await Promise.all([
    times(kv, where(false)),
    times(kv, where(true)),
    times(
      kv,
      untouched.filter((_, partition) => led.has(partition))
    ),
    times(kv, others)
  ])
  await restartUntilLeading(cluster, victim)
  return {
    node: victim + 1,
    transactions: coordinated.length,
    heldMs,
    ledMs,
    failoverMs,
    othersMs,
    beforeMs
  }
}

/** Milliseconds from now to the first acknowledged write of each key. */
async function times(kv: KeyMesh<Uint8Array>, keys: readonly string[]): Promise<number[]> {
  const began = performance.now()
  const all = await Promise.all(keys.map((key) => firstWrite(kv, key, began)))
  return all.map(rounded).sort((a, b) => a - b)
}

export function coordinatorVerdicts({ kills, worst }: Coordinator): Verdict[] {
  const touched = kills.reduce((sum, { heldMs, ledMs }) => sum + heldMs.length + ledMs.length, 0)
  const longestMs = Math.max(worst.heldMs, worst.ledMs)
  return [
    // A kill that interrupts no transaction proves nothing.
    atLeast('coordinator: keys in flight, per kill', touched / kills.length, 1, 'keys'),
    atMost('coordinator: longest until one is writable', longestMs / 1_000, 5, 's'),
    atMost('coordinator: added latency for other keys', worst.addedMs / 1_000, ADDED_S_MAX, 's')
  ]
}
