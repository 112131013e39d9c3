import type { Stamp } from '../../../../src/base/protocol/history/stamp.ts'
import { Violation } from '../../../../src/testing/simulation/violation.ts'
import type { SimulatedCluster } from '../../../support/simulation/simulated-cluster.ts'
import { mayBeShortened, requestChange, stepToHistory } from '../../faults/history.ts'
import { clientCaller, contextOf, withChecks } from '../../harness/callers.ts'
import { settle } from '../../harness/liveness.ts'
import { Workers, type Workload } from '../../harness/workers.ts'
import { ClientOrder, ORDER_PREFIX } from './client-order.ts'
import { CheckedFeed } from './feed.ts'
import { Reference } from './reference.ts'
import { CheckedSnapshot } from './snapshot.ts'

/** Most readers see the keys of all other workloads too. */
const PREFIXES = ['', '', '', ORDER_PREFIX]
const READ_PAUSE_MS_MAX = 1_500
const OPEN_SNAPSHOTS_MAX = 3
const FINAL_SNAPSHOTS = 2
const RETRY_MS = 100
/** A feed with a small buffer delivers only about 25 changes for each poll. */
const POLL_MS = 20
/** Includes the time after which the snapshots of killed clients end. */
const FINISHED_MS_MAX = 60_000

/**
 * Goal: a snapshot at t and the change feed up to t both hold exactly the changes with stamps up to
 * t, and stamps follow the order of each client. Method: a feed, and snapshots of the present and
 * of random earlier stamps, are compared with the changes that the logs have committed.
 */
export class HistoryWorkload implements Workload {
  readonly #reference: Reference
  readonly #workers: Workers
  readonly #partitions: number
  readonly #order: ClientOrder
  readonly #feed: CheckedFeed
  #openSnapshots = 0

  /** Create it before the nodes boot. */
  constructor(cluster: SimulatedCluster, partitions: number) {
    const { sim, clients } = cluster
    const deps = { random: sim.random.fork('history'), process: sim.spawn('history') }
    const callers = clients.map((client) => withChecks(cluster, clientCaller(client)))
    this.#reference = new Reference(cluster)
    this.#workers = new Workers(callers, deps)
    this.#partitions = partitions
    this.#order = new ClientOrder(this.#reference, this.#workers)
    const prefix = this.#workers.oneOf(PREFIXES)
    this.#feed = new CheckedFeed(this.#reference, deps.random.fork('feed'), prefix)
  }

  get calls(): number {
    return this.#workers.calls
  }

  get inFlight(): number {
    return this.#workers.inFlight
  }

  get compared(): Reference['compared'] {
    return this.#reference.compared
  }

  start(speed = 1): void {
    const workers = this.#workers
    const shortened = (ms: number): number => Math.ceil(ms / speed)
    // The second call follows at once, because a pause would hide a clock that is behind.
    workers.loop({ pauseMsMax: shortened(2_000) }, (caller, done) =>
      this.#order.step(caller, () => this.#order.step(caller, done))
    )
    workers.every(shortened(workers.oneOf([100, 300, 1_500])), () => this.#feed.poll(true))
    // A snapshot writes several entries to every partition, which takes long to simulate.
    workers.every(shortened(2_000 + 300 * this.#partitions), () => {
      const at = workers.random.below(3) === 0 ? undefined : this.#drawStamp()
      this.#snapshot(at, workers.random.below(shortened(READ_PAUSE_MS_MAX)))
    })
  }

  stop(): void {
    this.#workers.isRunning = false
  }

  /** After the faults, turns the history on and demands that every kind of read succeeds. */
  finish(): void {
    const { cluster } = this.#reference
    this.#readAll()
    this.#feed.close()
    settle(cluster, FINISHED_MS_MAX, () => (this.#isIdle ? undefined : 'a snapshot does not end'))
  }

  #readAll(): void {
    const { cluster, stamps } = this.#reference
    const { random, first } = this.#workers
    this.#repeat('the history does not begin', () => {
      const change = stepToHistory(cluster)
      if (change !== undefined) requestChange(cluster, random, change)
      if (mayBeShortened(cluster)) return false
      return change === undefined && this.#reference.trackCoverage(() => Infinity)()
    })
    this.#demand('changes of feeds', () => this.#order.step(first, () => {}))
    const { highest } = stamps
    this.#repeat('the feed is behind', () => this.#feed.hasReached(highest))
    this.#feed.rewind()
    this.#repeat('the feed does not repeat the history', () => this.#feed.hasReached(highest))
    this.#demand('current snapshots', () => this.#snapshot(undefined, 0))
    for (let i = 0; i < FINAL_SNAPSHOTS; i++)
      this.#demand('past snapshots', () => this.#snapshot(this.#drawStamp(), 0))
  }

  get #isIdle(): boolean {
    return this.inFlight + this.#openSnapshots === 0
  }

  /** Makes attempts until one more of `kind` has been compared. */
  #demand(kind: keyof Reference['compared'], attempt: () => void): void {
    const before = this.compared[kind]
    this.#repeat(`no ${kind} were compared`, () => {
      if (this.compared[kind] > before) return true
      if (this.#isIdle) attempt()
      return false
    })
  }

  #repeat(problem: string, step: () => boolean): void {
    const { cluster } = this.#reference
    for (const end = cluster.sim.now + FINISHED_MS_MAX; !step();) {
      if (cluster.sim.now > end) throw new Violation(`after the faults, ${problem}`)
      for (let ms = 0; ms < RETRY_MS; ms += POLL_MS) {
        this.#feed.poll(false)
        cluster.run(POLL_MS)
      }
    }
  }

  /** A stamp at or just before a change, and mostly within the history. */
  #drawStamp(): Stamp {
    const { changes, oldest = 1 } = this.#reference
    const { random } = this.#workers
    const all = [...changes.groups()].flatMap((group) =>
      changes.of(group).map(({ stamp }) => stamp)
    )
    const least = random.below(5) === 0 ? 1 : oldest
    return this.#workers.oneOf([least, ...all.filter((stamp) => stamp > least)]) - random.below(2)
  }

  #snapshot(at: Stamp | undefined, pauseMs: number): void {
    const workers = this.#workers
    const context = contextOf(workers.randomCaller(), workers.process, workers.random)
    const { map } = context
    if (map === undefined || this.#openSnapshots === OPEN_SNAPSHOTS_MAX) return
    this.#openSnapshots++
    const onEnd = (): void => void this.#openSnapshots--
    const spec = { context, map, prefix: workers.oneOf(PREFIXES), at, pauseMs, onEnd }
    new CheckedSnapshot(this.#reference, spec).start()
  }
}
