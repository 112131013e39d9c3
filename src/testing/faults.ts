import type { Cancel } from '../base/platform/clock.ts'
import type { Fault, TestNode } from './api.ts'
import type { ClusterControl } from './cluster.ts'
import type { Process } from './simulation/simulator.ts'

export const FAULTS: readonly Fault[] = ['kill', 'cut', 'clock', 'pause']

/** The first fault comes early, because many programs need only a fraction of a virtual second. */
const FIRST_DELAY_MS_MAX = 50
const GAP_MS_MAX = 2_000
const DURATION_MS_MAX = 4_000
const CLOCK_JUMP_MS_MAX = 3_600_000

/** Injects random faults. They never overlap, so two of three replicas always stay available. */
export class RandomFaults {
  readonly #cluster: ClusterControl
  readonly #process: Process
  readonly #kinds: readonly Fault[]

  /** The faults stop when `process` ends. */
  constructor(cluster: ClusterControl, process: Process, kinds: readonly Fault[]) {
    this.#cluster = cluster
    this.#process = process
    this.#kinds = kinds
  }

  start(): void {
    if (this.#kinds.length > 0) this.#schedule(FIRST_DELAY_MS_MAX)
  }

  #schedule(delayMsMax: number): void {
    const { timers, random } = this.#process
    timers.after(random.below(delayMsMax), () => {
      const kind = this.#pick(this.#kinds)
      const durationMs = kind === 'clock' ? 0 : 1 + random.below(DURATION_MS_MAX)
      const end = this.#inject(kind, durationMs)
      timers.after(durationMs, () => {
        end?.()
        this.#schedule(kind === 'clock' ? Math.min(GAP_MS_MAX, 2 * delayMsMax) : GAP_MS_MAX)
      })
    })
  }

  #inject(kind: Fault, durationMs: number): Cancel | undefined {
    const cluster = this.#cluster
    const { random } = this.#process
    const node = this.#pick(cluster.nodes)
    const client = random.below(2) === 0 ? this.#pick(cluster.clients) : undefined
    if (kind === 'kill') return killTemporarily(node)
    if (kind === 'cut') return cluster.cut(client === undefined ? [node] : [node, client])
    if (kind === 'clock') {
      const jumpMs = random.below(2 * CLOCK_JUMP_MS_MAX) - CLOCK_JUMP_MS_MAX
      if (client === undefined) node.shiftClock(jumpMs)
      else cluster.shiftClientClock(client, jumpMs)
    } else if (client === undefined) node.pause(durationMs)
    else cluster.pauseClient(client, durationMs)
    return undefined
  }

  #pick<T>(items: readonly T[]): T {
    return items[this.#process.random.below(items.length)] as T
  }
}

/**
 * Kills the node and returns a function that restarts it. Does nothing if the node is already down.
 */
function killTemporarily(node: TestNode): Cancel | undefined {
  if (!node.isRunning) return undefined
  node.kill()
  return () => {
    if (!node.isRunning) node.restart()
  }
}
