import { setImmediate as nextTurn } from 'node:timers/promises'
import {
  CURSOR_KEY,
  isIncomplete,
  type StandbyCursor
} from '../../../src/base/protocol/backup/standby.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { text } from '../../../src/client/codecs/codecs.ts'
import { createCallContext } from '../../../src/client/operations/call-context.ts'
import { toByteString } from '../../../src/client/redis/byte-string.ts'
import { shiftFieldExpiries } from '../../../src/interfaces/redis/engine/values/expiry-header.ts'
import { bytesClient } from '../../../src/layers/moments/bytes-client.ts'
import { type Cluster, FIRST_GROUP } from '../../../src/layers/moments/cluster.ts'
import { type FollowEvent, type FollowOptions, follow } from '../../../src/layers/standby/follow.ts'
import { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import { addressOf } from '../../../src/testing/simulation/node.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import type {
  ChangeInvariants,
  CommittedChange
} from '../../support/simulation/invariants/changes.ts'
import {
  type ClusterOptions,
  SimulatedCluster
} from '../../support/simulation/simulated-cluster.ts'

const TIMEOUT_MS = 5_000
const SLICE_MS = 4

/** A simulated cluster, with a record of all that it has committed. */
export class Site {
  readonly cluster: SimulatedCluster
  readonly changes: ChangeInvariants
  #clients = 0

  constructor(seed: string, options: Partial<ClusterOptions>, unixStart?: number) {
    const shape = { nodes: 1, replicas: 1, partitions: 2, clients: 1, limits: {}, ...options }
    this.cluster = new SimulatedCluster(new Simulator(seed, unixStart), shape)
    this.changes = this.cluster.recordChanges()
  }

  /** The link of a new process, which `kill` ends without any cleanup. */
  connect(): Cluster & { readonly kv: KeyMesh<string>; kill(): void } {
    const { sim, network, nodes } = this.cluster
    const seeds = nodes.map(({ name }) => addressOf(name))
    const client = new SimulatedClient(sim, network, `operator${++this.#clients}`, { seeds })
    const context = createCallContext(client.router)
    const kill = (): void => {
      client.process.end()
      network.onKilled(client.process)
    }
    const kv = bytesClient(context, TIMEOUT_MS).namespace('', { codec: text })
    return { context, timeoutMs: TIMEOUT_MS, kv, kill }
  }
}

export interface RunningCopier {
  readonly events: readonly FollowEvent[]
  readonly ended: Promise<string>
  kill(): void
}

/** Runs the simulators of several sites in step, and lets promises settle in between. */
export class World {
  readonly #sites: readonly Pick<Site, 'cluster'>[]
  #failure: { readonly error: unknown } | undefined

  constructor(...sites: readonly Pick<Site, 'cluster'>[]) {
    this.#sites = sites
    for (const { cluster } of sites) if (cluster.nodes[0]?.process === undefined) cluster.boot()
  }

  get isHealthy(): boolean {
    return this.#sites.every(({ cluster }) => cluster.isHealthy)
  }

  async run(ms: number, isDone = () => false): Promise<void> {
    for (let left = ms; left > 0 && !isDone(); left -= SLICE_MS) {
      for (const { cluster } of this.#sites) cluster.run(SLICE_MS)
      await nextTurn()
      if (this.#failure) throw this.#failure.error
    }
  }

  async until(isDone: () => boolean): Promise<void> {
    await this.run(400_000, isDone)
    if (!isDone()) throw new Violation(`this never held: ${isDone}`)
  }

  async finish<T>(work: Promise<T>): Promise<T> {
    let isSettled = false
    void Promise.allSettled([work]).then(() => {
      isSettled = true
    })
    await this.until(() => isSettled)
    return await work
  }

  /** A rejection fails the run. */
  spawn(work: Promise<unknown>): void {
    work.catch((error: unknown) => {
      this.#failure ??= { error }
    })
  }

  follow(from: Site, to: Site, options: FollowOptions = {}): RunningCopier {
    const [source, target] = [from.connect(), to.connect()]
    const events: FollowEvent[] = []
    const onEvent = (event: FollowEvent): void => void events.push(event)
    const ended = follow(source, target, { shiftFieldExpiries, onEvent, ...options })
    // A copier is refused only if a promotion has begun before it first saw the standby follow.
    const unlessLate = (error: unknown): void => {
      const isLate = events.every(({ type }) => type === 'trouble') && hasBegunPromotion(to)
      if (!isLate || !/the target (was|is being) promoted/.test(`${error}`)) throw error
    }
    this.spawn(ended.catch(unlessLate))
    const kill = (): void => {
      source.kill()
      target.kill()
    }
    return { events, ended, kill }
  }

  /** Runs until the standby is whole, and has all that the source has committed so far. */
  async catchUp(from: Site, to: Site): Promise<void> {
    const stamps = [...from.changes.groups()].map(
      (group) => from.changes.historyOf(group)?.latestStamp ?? 0
    )
    await this.until(() => {
      const cursor = cursorOf(to)
      return cursor !== undefined && !isIncomplete(cursor) && cursor.stamp > Math.max(...stamps)
    })
  }
}

export const CURSOR_NAME = toByteString(CURSOR_KEY)

export const parseCursor = (change: CommittedChange | undefined): StandbyCursor | undefined =>
  change?.value === undefined ? undefined : JSON.parse(change.value)

export const cursorOf = ({ changes }: Site): StandbyCursor | undefined =>
  parseCursor(changes.of(FIRST_GROUP).findLast(({ key }) => key === CURSOR_NAME))

function hasBegunPromotion({ changes }: Site): boolean {
  const last = changes.of(FIRST_GROUP).findLast(({ key, value }) => key === CURSOR_NAME && value)
  return parseCursor(last)?.phase === 'promoting'
}
