import type { Random } from '../../../src/base/platform/random.ts'
import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import { type GroupId, groupOfPartition } from '../../../src/base/protocol/ids.ts'
import { partitionOf } from '../../../src/base/protocol/keys/partitioning.ts'
import { keyAfter, spanOfPrefix } from '../../../src/base/protocol/reads/scan.ts'
import {
  openWatch,
  type Watch,
  type WatchItem
} from '../../../src/client/operations/watches/open-watch.ts'
import {
  parseCursor,
  type WatchPosition,
  type WatchScope
} from '../../../src/client/operations/watches/watch-cursor.ts'
import type { WatchSpec } from '../../../src/client/operations/watches/watcher.ts'
import type { Process } from '../../../src/testing/simulation/simulator.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import type { ChangeInvariants } from '../../support/simulation/invariants/changes.ts'
import { keyNameOf } from '../../support/simulation/invariants/transaction-parts.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { checkWatch, type SeenChange, type WatchRun } from '../checkers/watch.ts'
import type { Shape } from '../harness/shape.ts'
import { STATUS_PREFIX, UnwatchedWrites } from './unwatched-writes.ts'
import { drawHost, type Host } from './watch-hosts.ts'

const TIMEOUT_MS = 4_000
const WATCHES_MAX = 3
/** Maximum number of intermediate cursors checked per stream. */
const BOOKMARKS_MAX = 30

/** The changes that a watch delivered since it last started without a cursor. */
interface Stream {
  readonly startPositions: ReadonlyMap<GroupId, number>
  readonly shown: Map<GroupId, SeenChange[]>
  cursor: string
  /** Intermediate cursors, each with the number of changes delivered per group by then. */
  readonly bookmarks: { readonly cursor: string; readonly lengths: ReadonlyMap<GroupId, number> }[]
}

/**
 * Goal: a watch delivers each group's changes exactly once and in order,
 * despite node and client failures. It may fail as compacted only if no history has its position.
 * Method: watches on keys and prefixes read at different speeds and resume on other clients from
 * their last cursor. If the nodes' histories are small, unwatched writes keep them full beside a
 * narrow watch.
 */
export class WatchWorkload {
  readonly #watches: CheckedWatch[]
  readonly #unwatched: UnwatchedWrites | undefined

  constructor(
    cluster: SimulatedCluster,
    {
      random,
      process,
      shape
    }: Pick<WatchDeps, 'random' | 'process'> & { readonly shape: Pick<Shape, 'limits'> },
    prefix?: string
  ) {
    const changes = cluster.recordChanges()
    const count = 1 + random.below(WATCHES_MAX)
    this.#watches = Array.from({ length: count }, (_, i) => {
      const own = random.fork(`watch-${i}`)
      return new CheckedWatch(`watch ${i}`, { cluster, changes, random: own, process }, prefix)
    })
    if (shape.limits.nodeRecentBytesMax === undefined) return
    this.#unwatched = new UnwatchedWrites(cluster, random.fork('unwatched'), process)
    const deps = { cluster, changes, random: random.fork('narrow'), process }
    this.#watches.push(new CheckedWatch('narrow watch', deps, STATUS_PREFIX))
  }

  /** The number of changes delivered. */
  get calls(): number {
    return this.#watches.reduce((sum, watch) => sum + watch.count, 0)
  }

  start(): void {
    for (const watch of this.#watches) watch.start()
    this.#unwatched?.start()
  }

  /** Describes a watch that has not delivered all changes, if any. */
  get behind(): string | undefined {
    return this.#watches.map((watch) => watch.behind).find((found) => found !== undefined)
  }

  /** Ends the unwatched writes, and makes all watches read at full speed. */
  catchUp(): void {
    for (const watch of this.#watches) watch.catchUp()
    this.#unwatched?.stop()
  }

  stop(): void {
    for (const watch of this.#watches) watch.stop()
  }

  check(): void {
    for (const watch of this.#watches) watch.check()
  }
}

interface WatchDeps {
  readonly cluster: SimulatedCluster
  readonly changes: ChangeInvariants
  readonly random: Random
  readonly process: Process
}

class CheckedWatch {
  count = 0
  readonly #name: string
  readonly #deps: WatchDeps
  /** Undefined for a prefix watch. */
  readonly #key: string | undefined
  readonly #prefix: string
  readonly #paceMs: number
  readonly #streams: Stream[] = []
  #watcher: Watch | undefined
  #host: Host | undefined
  #watched: WatchScope | undefined
  #isCovered = (): boolean => false
  #isCatchingUp = false
  #isStopped = false

  constructor(name: string, deps: WatchDeps, prefix?: string) {
    this.#name = name
    this.#deps = deps
    const { random } = deps
    this.#key = prefix === undefined && random.below(4) === 0 ? 'key0' : undefined
    this.#prefix = prefix ?? (['', 'key', 'list', 'mortal', 'acc'][random.below(5)] as string)
    this.#paceMs = [5, 50, 1_500][random.below(3)] as number
  }

  start(): void {
    this.#later(this.#deps.random.below(3_000))
  }

  catchUp(): void {
    this.#isCatchingUp = true
  }

  stop(): void {
    this.#isStopped = true
    this.#watcher?.close()
    this.#watcher = undefined
  }

  /** The cursor must pass the last change to a watched key. Other keys do not count. */
  get behind(): string | undefined {
    const stream = this.#streams.at(-1)
    if (stream === undefined) return `${this.#name} has not begun`
    const { changes } = this.#deps
    const positions = this.#positionsAt(stream.cursor)
    for (const group of stream.startPositions.keys()) {
      const last = changes.of(group).findLast(({ key }) => this.#watches(key))
      const { position = 0 } = last ?? {}
      const at = positions.get(group)
      if (at === undefined || at.position < position || at.count !== undefined) {
        return `${this.#name} is at ${at?.position} of group ${group}, which is at ${position}`
      }
    }
    return undefined
  }

  check(): void {
    const { changes } = this.#deps
    for (const [i, stream] of this.#streams.entries()) {
      const ends = [...stream.bookmarks, { cursor: stream.cursor, lengths: lengthsOf(stream) }]
      for (const { cursor, lengths } of ends) {
        const positions = this.#positionsAt(cursor)
        const shown = [...stream.startPositions].map(([group, from]) => {
          const { position = 0, count } = positions.get(group) ?? {}
          const all = stream.shown.get(group) ?? []
          const upTo = count === undefined ? position : position - 1
          return {
            group,
            from,
            changes: all.slice(0, lengths.get(group) ?? 0),
            upTo,
            partialCount: count ?? 0
          }
        })
        const run: WatchRun = {
          name: `${this.#name}.${i}`,
          watches: (key) => this.#watches(key),
          shown
        }
        const committed = new Map(shown.map(({ group }) => [group, changes.of(group)]))
        const [violation] = checkWatch(run, committed)
        if (violation !== undefined) throw new Violation(violation)
      }
    }
  }

  #watches(key: string): boolean {
    return this.#key === undefined ? key.startsWith(this.#prefix) : key === this.#key
  }

  #later(ms: number): void {
    this.#deps.process.timers.after(ms, () => {
      if (this.#isStopped) return
      this.#poll()
      const { random } = this.#deps
      this.#later(this.#isCatchingUp ? 20 : 1 + random.below(this.#paceMs))
    })
  }

  #poll(): void {
    const { random } = this.#deps
    const isLost = this.#host?.isAlive() !== true
    if (
      this.#watcher === undefined ||
      isLost ||
      random.below(this.#isCatchingUp ? 500 : 60) === 0
    ) {
      this.#move()
    }
    const most = this.#isCatchingUp ? Number.POSITIVE_INFINITY : 1 + random.below(20)
    for (let i = 0; i < most; i++) {
      const item = this.#watcher?.take()
      if (item === undefined) break
      this.#take(item)
    }
    const failed = this.#watcher?.failure
    if (failed === undefined) return
    this.#deps.cluster.sim.trace(`${this.#name} ${failed.code}`)
    this.#watcher?.close()
    this.#watcher = undefined
    if (failed.code === 'compacted' && this.#isCovered())
      throw new Violation(`${this.#name} is compacted within the history: ${failed.message}`)
    if (failed.code === 'compacted') this.#isFresh = true
    else if (failed.code === 'invalid_argument') {
      throw new Violation(`${this.#name}: its own cursor is refused: ${failed.message}`)
    }
  }

  /** Whether the next watcher starts without a cursor: initially and after `compacted`. */
  #isFresh = true

  /** Resumes the watch on a random host. */
  #move(): void {
    this.#watcher?.close()
    this.#watcher = undefined
    const host = drawHost(this.#deps.cluster, this.#deps.random)
    const { view } = host?.context ?? {}
    if (host === undefined || view === undefined) return
    this.#host = host
    const from = this.#isFresh ? undefined : this.#streams.at(-1)?.cursor
    const { preferredNode } = host
    const request: WatchSpec = {
      ...this.#scope(),
      timeoutMs: TIMEOUT_MS,
      ...(from === undefined ? {} : { from }),
      ...(preferredNode === undefined ? {} : { preferredNode })
    }
    const { map } = view
    const { clusterId } = map
    const groups = request.groupsOf(map.settings.partitions)
    this.#watched = { clusterId, partitions: map.settings.partitions, groups }
    this.#isCovered = this.#deps.changes.trackCoverage(
      ({ oldestPosition }, group) => oldestPosition <= this.#completedPosition(group)
    )
    this.#watcher = openWatch(host.context, request, () => {})
    this.#watcher.start()
  }

  /** The watch needs no change of the group up to this position. */
  #completedPosition(group: GroupId): number {
    const stream = this.#isFresh ? undefined : this.#streams.at(-1)
    if (stream === undefined) return -1
    const { position = Infinity, count } = this.#positionsAt(stream.cursor).get(group) ?? {}
    return count === undefined ? position : position - 1
  }

  #scope(): Pick<WatchSpec, 'span' | 'groupsOf'> {
    const key = this.#key
    if (key === undefined) {
      return {
        span: spanOfPrefix(utf8(this.#prefix)),
        groupsOf: (count) => Array.from({ length: count }, (_, i) => groupOfPartition(i))
      }
    }
    const start = utf8(key)
    return {
      span: { start, end: keyAfter(start) },
      groupsOf: (count) => [groupOfPartition(partitionOf(start, count))]
    }
  }

  #take(item: WatchItem): void {
    const { random, cluster } = this.#deps
    cluster.sim.trace(`${this.#name} ${item.type} ${item.cursor}`)
    if (this.#isFresh) {
      if (item.type !== 'progress') throw new Violation(`${this.#name} did not start with progress`)
      const positions = this.#positionsAt(item.cursor)
      const startPositions = new Map(
        [...positions].map(([group, { position }]) => [group, position] as const)
      )
      const { cursor } = item
      this.#streams.push({ startPositions, shown: new Map(), cursor, bookmarks: [] })
      this.#isFresh = false
      return
    }
    const stream = this.#streams.at(-1) as Stream
    if (item.type === 'change') this.#record(stream, item)
    stream.cursor = item.cursor
    if (stream.bookmarks.length < BOOKMARKS_MAX && random.below(20) === 0) {
      stream.bookmarks.push({ cursor: item.cursor, lengths: lengthsOf(stream) })
    }
  }

  #record(stream: Stream, { change }: Extract<WatchItem, { readonly type: 'change' }>): void {
    const { position, ordinal, revision, value, expired } = change
    const key = keyNameOf(change.key)
    const partitions = this.#watched?.partitions ?? 1
    const group = groupOfPartition(partitionOf(change.key, partitions))
    const seen = stream.shown.get(group) ?? []
    stream.shown.set(group, seen)
    const text = value === undefined ? undefined : (utf8Text(value) ?? '')
    seen.push({ position, ordinal, key, revision, value: text, expired })
    this.count++
  }

  #positionsAt(cursor: string): ReadonlyMap<GroupId, WatchPosition> {
    const watched = this.#watched
    if (watched === undefined) return new Map()
    const positions = parseCursor(cursor, watched)
    if (typeof positions === 'string') throw new Violation(`${this.#name}: ${cursor}: ${positions}`)
    return positions
  }
}

function lengthsOf({ shown }: Stream): ReadonlyMap<GroupId, number> {
  return new Map([...shown].map(([group, changes]) => [group, changes.length] as const))
}
