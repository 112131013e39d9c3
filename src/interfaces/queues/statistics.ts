import { latin1Bytes, utf8, utf8Text } from '../../base/protocol/bytes.ts'
import { type GroupId, SYSTEM_GROUP } from '../../base/protocol/ids.ts'
import type { ListedQueue } from '../../base/protocol/inspection/api.ts'
import { partitionOfPrefix } from '../../base/protocol/keys/partitioning.ts'
import type { KeyChange } from '../../base/protocol/keys/record.ts'
import { JOB_KEYS, type QueueReport } from '../../base/protocol/queue/jobs.ts'
import { listQueues, selectFairly } from '../../base/protocol/queue/selection.ts'
import type { Replica } from '../../core/replication/replica.ts'
import type { NodeServer } from '../../core/server/node.ts'
import { changedKey, hasShortHeader, withoutValue } from '../../core/state/keys/keys.ts'
import { dataKey, keyText, userKeyOf } from '../../core/state/rows/row-keys.ts'
import { JobCounter, type KeyRead, parseCountedKey } from './job-counter.ts'
import { QueueSearch } from './queue-search.ts'

/** Per node. At the higher number, it forgets queues until the lower one is left. */
const QUEUES_KEPT = 10_000
const QUEUES_MAX = 11_000
/** An empty queue is forgotten when it has had neither a job nor a worker for this long. */
const IDLE_MS = 600_000
const REFRESH_MS = 1_000
/** What the search of all keys may read per tick. Each KiB of a row counts as a further key. */
const SEARCH_KEYS_PER_TICK = 256
const MARKER_TEXT = 'queue/{'
const MARKER = utf8(MARKER_TEXT)
const OPENING_BRACE = 0x7b

interface Queue extends Pick<ListedQueue, 'name' | 'prefix'> {
  readonly counter: JobCounter
  usedAt: number
}

/** The queues of a partition during one term of this node's leadership, by their key prefix. */
interface Partition extends Pick<Replica, 'term' | 'state'> {
  readonly replica: Replica
  readonly queues: Map<string, Queue>
  /** Finds the queues that nobody uses. */
  readonly search: QueueSearch
  hasOverflowed: boolean
}

/**
 * Keeps the figures of the queues whose partitions this node leads, in memory. They come from the
 * keys themselves, so they are right whichever program writes those.
 */
export class QueueStatistics {
  readonly #node: NodeServer
  readonly #partitions = new Map<Replica, Partition>()
  /** The counters and searches that wait to read. One read runs at a time. */
  readonly #waiting = new Map<JobCounter | Partition, Partition>()
  #isReading = false
  /** Negative after a large page. */
  #searchBudget = 0
  #queueCount = 0
  #refreshedAt: number
  /** Partitions are searched only on a node that somebody monitors. */
  #isMonitored = false

  constructor(node: NodeServer) {
    this.#node = node
    this.#refreshedAt = node.deps.clock.monotonic()
    node.nodeReplicas.watches.listeners.add(this.#onChange)
  }

  onPoll(replica: Replica, prefix: Uint8Array): void {
    const text = keyText(prefix)
    const isQueue = parseCountedKey(text + JOB_KEYS.pending)?.prefix === text
    if (isQueue) this.#counterOf(this.#partitionOf(replica), text)
  }

  /** Returns at most `limit` queues. It reads no keys. */
  report(limit: number, replicas: readonly Replica[] = this.#ledReplicas()): QueueReport {
    this.#isMonitored = true
    const time = this.#node.calendar.now()
    const queues: ListedQueue[] = []
    let missingPartitions = replicas.length
    for (const replica of replicas.filter(leads)) {
      const partition = this.#partitionOf(replica)
      if (!partition.search.isComplete) this.#waiting.set(partition, partition)
      const counted = [...partition.queues.values()].filter(({ counter }) => counter.isComplete)
      for (const queue of counted) queues.push(figuresOf(queue, time))
      const knowsAll = partition.search.isComplete && !partition.hasOverflowed
      if (knowsAll && counted.length === partition.queues.size) missingPartitions--
    }
    const total = queues.length
    return { queues: listQueues(queues, limit), total, missingPartitions }
  }

  get ledGroups(): readonly GroupId[] {
    return this.#ledReplicas().map(({ group }) => group)
  }

  tick(now: number): void {
    if (now - this.#refreshedAt >= REFRESH_MS) {
      this.#refreshedAt = now
      if (this.#isMonitored) for (const replica of this.#ledReplicas()) this.#partitionOf(replica)
      for (const partition of this.#partitions.values()) {
        if (this.#isCurrent(partition)) this.#refresh(partition)
        else this.#drop(partition)
      }
    }
    this.#searchBudget = Math.min(0, this.#searchBudget) + SEARCH_KEYS_PER_TICK
    this.#readNext()
  }

  #refresh(partition: Partition): void {
    if (this.#isMonitored) this.#waiting.set(partition, partition)
    for (const [prefix, { counter, usedAt }] of partition.queues) {
      const { pending, dead } = counter.counts
      if (counter.needsRead) this.#waiting.set(counter, partition)
      else if (pending + dead === 0 && this.#refreshedAt - usedAt >= IDLE_MS) {
        partition.queues.delete(prefix)
        this.#queueCount--
      }
    }
  }

  readonly #onChange = (replica: Replica, change: KeyChange, isCreated?: boolean): void => {
    if (!(isCreated || change.record === undefined) || !hasMarker(change.rowKey)) return
    const changed = parseCountedKey(keyText(changedKey(change)))
    if (changed === undefined) return
    const counter = this.#counterOf(this.#partitionOf(replica), changed.prefix)
    counter?.onChange(changed, isCreated ? 1 : -1)
  }

  #ledReplicas(): readonly Replica[] {
    return [...this.#node.nodeReplicas.replicas()].filter(leads)
  }

  /** Only a leader is told of changes, so the counts of an earlier term are wrong. */
  #isCurrent(partition: Partition): boolean {
    const { replica, term, state } = partition
    const isSameTerm = replica.term === term && replica.state === state
    return leads(replica) && isSameTerm && this.#partitions.get(replica) === partition
  }

  #partitionOf(replica: Replica): Partition {
    const known = this.#partitions.get(replica)
    if (known !== undefined && this.#isCurrent(known)) return known
    if (known !== undefined) this.#drop(known)
    const { term, state } = replica
    const progress = { search: new QueueSearch(), hasOverflowed: false }
    const partition = { replica, term, state, queues: new Map(), ...progress }
    this.#partitions.set(replica, partition)
    return partition
  }

  #drop({ replica, queues }: Partition): void {
    this.#partitions.delete(replica)
    this.#queueCount -= queues.size
  }

  #counterOf(partition: Partition, prefix: string): JobCounter | undefined {
    const known = partition.queues.get(prefix)
    if (known !== undefined) {
      known.usedAt = this.#refreshedAt
      return known.counter
    }
    const names = namesOf(latin1Bytes(prefix))
    if (names === undefined) return undefined
    if (this.#queueCount >= QUEUES_MAX) this.#makeRoom()
    const counter = new JobCounter(prefix)
    partition.queues.set(prefix, { ...names, counter, usedAt: this.#refreshedAt })
    this.#queueCount++
    this.#waiting.set(counter, partition)
    return counter
  }

  /** Refusing new queues instead would let one writer keep all others from being counted. */
  #makeRoom(): void {
    const all = [...this.#partitions.values()].flatMap(({ queues }) => [...queues.values()])
    const kept = new Set(selectFairly(all, QUEUES_KEPT))
    for (const partition of this.#partitions.values()) {
      for (const [prefix, queue] of partition.queues) {
        if (kept.has(queue)) continue
        partition.queues.delete(prefix)
        partition.hasOverflowed = true
        this.#waiting.delete(queue.counter)
      }
    }
    this.#queueCount = kept.size
  }

  #readNext(): void {
    for (const [task, partition] of this.#waiting) {
      if (this.#isReading) return
      if (isPaced(task) && this.#searchBudget <= 0) continue
      this.#waiting.delete(task)
      if (!this.#isCurrent(partition)) continue
      // The search would fail at a lost row, which would discard the counts of all queues.
      if (isPaced(task) && partition.state.quarantine !== undefined) continue
      const read =
        task instanceof JobCounter
          ? task.needsRead && task.nextRead()
          : task.search.nextRead((prefix) => this.#counterOf(task, prefix))
      if (read) this.#read(task, partition, read)
    }
  }

  #read(task: JobCounter | Partition, partition: Partition, read: KeyRead): void {
    const textOf = (rowKey: Uint8Array): string => keyText(userKeyOf(rowKey))
    const span = { gte: dataKey(latin1Bytes(read.start)), lt: dataKey(latin1Bytes(read.end)) }
    const range = { ...span, reverse: false, isHeadEnough: hasShortHeader }
    const project = (row: Uint8Array): Uint8Array => {
      if (isPaced(task)) this.#searchBudget -= row.length / 1_024
      return withoutValue(row)
    }
    const options = { range, limit: read.limit, project }
    this.#isReading = true
    partition.replica.tryPeek()?.range(options, (page) => {
      this.#node.deps.timers.soon(() => {
        this.#isReading = false
        this.#readNext()
      })
      if (!this.#isCurrent(partition)) return
      if (page === undefined) return this.#drop(partition)
      const keys = page.entries.map(([rowKey]) => textOf(rowKey))
      if (isPaced(task)) this.#searchBudget -= page.next ? read.limit : keys.length
      const continues = read.onPage({ keys, next: page.next && textOf(page.next) })
      if (continues) this.#waiting.set(task, partition)
    })
  }
}

const isPaced = (task: JobCounter | Partition): boolean => 'search' in task && task.search.isBroad

const leads = ({ group, isLeader, hasState }: Replica): boolean =>
  group !== SYSTEM_GROUP && isLeader && hasState

/** It runs for every key that is created or deleted, so it allocates nothing. */
function hasMarker(key: Uint8Array): boolean {
  for (let at = key.indexOf(OPENING_BRACE); at >= 0; at = key.indexOf(OPENING_BRACE, at + 1)) {
    const start = at + 1 - MARKER.length
    let same = 0
    while (start >= 0 && same < MARKER.length && key[start + same] === MARKER[same]) same++
    if (same === MARKER.length) return true
  }
  return false
}

/** Returns undefined if the keys are not text, or not in one partition. */
function namesOf(keyPrefix: Uint8Array): Pick<ListedQueue, 'name' | 'prefix'> | undefined {
  const text = utf8Text(keyPrefix)
  if (text === undefined || partitionOfPrefix(keyPrefix, 1) === undefined) return undefined
  const at = text.lastIndexOf(MARKER_TEXT)
  return { prefix: text.slice(0, at), name: text.slice(at + MARKER_TEXT.length, -2) }
}

function figuresOf({ name, prefix, counter }: Queue, time: number): ListedQueue {
  const { pending, delay: delayed, dead } = counter.counts
  const ageMs = pending === 0 ? 0 : Math.max(0, Math.round(time - (counter.firstDueAt ?? time)))
  return { name, prefix, pending, delayed, dead, ageMs }
}
