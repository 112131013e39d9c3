import { Holdings } from '../../base/protocol/access/holdings.ts'
import { partitionOfGroup } from '../../base/protocol/ids.ts'
import type { KeyChange } from '../../base/protocol/keys/record.ts'
import { JOB_REQUEST } from '../../base/protocol/queue/jobs.ts'
import type { Replica } from '../../core/replication/replica.ts'
import { decodeOrReject, ok, rejected } from '../../core/replication/replies.ts'
import type { NodeServer } from '../../core/server/node.ts'
import type { ActiveRequest } from '../../core/server/requests/active-request.ts'
import type { Feature, FeatureHandlers } from '../../core/server/requests/feature.ts'
import { usageOf } from '../../core/server/shares/shares.ts'
import { runUnlessDamaged } from '../../core/state/rows/damage.ts'
import { keyText } from '../../core/state/rows/row-keys.ts'
import { Dispatcher } from './dispatcher.ts'
import { NODE_QUEUE_REPORT, REPORTED_QUEUES_MAX } from './node-report.ts'
import { QueueStatistics } from './statistics.ts'

/** Limits per partition. Each write to the partition is compared with all its queues. */
const QUEUES_MAX = 288
const POLLS_PER_QUEUE_MAX = 10_000
/** A queue is forgotten when no worker has asked for a job for this long. */
const IDLE_MS = 30_000
/** Grows on long links. */
const SCAN_TIMEOUT_MS = 2_000

interface Queue {
  readonly dispatcher: Dispatcher
  /** Whose worker came first. */
  readonly principal: string
  polledAt: number
}

/** The queues of a partition during one term of this node's leadership, by prefix. */
interface Partition {
  readonly term: number
  readonly queues: Map<string, Queue>
}

/** Serves `await-jobs` at the leader of a queue's partition, and `queues`. It stores nothing. */
export class QueueFeature implements Feature {
  readonly statistics: QueueStatistics
  readonly #node: NodeServer
  readonly #partitions = new Map<Replica, Partition>()
  readonly #woken = new Set<Queue>()

  constructor(node: NodeServer) {
    this.#node = node
    this.statistics = new QueueStatistics(node)
  }

  readonly requests = {
    queues: (active) => {
      const report = this.statistics.report(REPORTED_QUEUES_MAX)
      const groups = this.statistics.ledGroups
      active.respond(ok(0, NODE_QUEUE_REPORT.encode({ ...report, groups })))
    },
    'await-jobs': (active, replica) => this.#awaitJobs(active, replica)
  } satisfies Partial<FeatureHandlers>

  #awaitJobs(active: ActiveRequest, replica: Replica): void {
    const request = decodeOrReject(active.request.body, JOB_REQUEST.decode, active)
    if (request === undefined) return
    if (!replica.mayServe || this.#node.stopping) return active.respond(replica.notLeader())
    const { principal } = active.request
    const refusal = this.#shareRefusal(replica, request.prefix, principal)
    const queue = refusal ? undefined : this.#queueOf(replica, request.prefix, principal)
    if (queue === undefined || queue.dispatcher.pollCount >= POLLS_PER_QUEUE_MAX) {
      const message =
        refusal ?? `the queue has reached its limit of ${POLLS_PER_QUEUE_MAX} idle workers`
      const { index: applied } = replica.state.applied
      active.respond(rejected('overloaded', message, { waitMs: 1_000, applied }))
    } else {
      this.statistics.onPoll(replica, request.prefix)
      queue.polledAt = this.#node.deps.clock.monotonic()
      queue.dispatcher.poll(request.countMax, active, queue.polledAt)
    }
  }

  tick(now: number): void {
    this.statistics.tick(now)
    for (const replica of this.#partitions.keys()) {
      const queues = this.#current(replica)?.queues
      for (const [name, { dispatcher, polledAt }] of queues ?? []) {
        runUnlessDamaged(() => dispatcher.tick(now))
        if (now - polledAt >= IDLE_MS && dispatcher.pollCount === 0) queues?.delete(name)
      }
    }
  }

  /** Only a leader is told of changes, so the queues of an earlier term are dropped. */
  #current(replica: Replica): Partition | undefined {
    const partition = this.#partitions.get(replica)
    if (partition === undefined) return undefined
    const isServed = replica.mayServe && replica.hasState && !this.#node.stopping
    if (isServed && replica.term === partition.term) return partition
    this.#partitions.delete(replica)
    for (const { dispatcher } of partition.queues.values()) dispatcher.close()
    return undefined
  }

  #shareRefusal(replica: Replica, prefix: Uint8Array, principal: string): string | undefined {
    const queues = this.#current(replica)?.queues
    if (queues === undefined || queues.has(keyText(prefix))) return undefined
    const held = new Holdings()
    for (const queue of queues.values()) held.add(queue.principal, 1)
    const usage = { ...usageOf('queues', QUEUES_MAX, held), group: replica.group }
    return this.#node.shares.refusal(usage, principal)
  }

  #queueOf(replica: Replica, prefix: Uint8Array, principal: string): Queue {
    const partition = this.#current(replica) ?? { term: replica.term, queues: new Map() }
    this.#partitions.set(replica, partition)
    const known = partition.queues.get(keyText(prefix))
    if (known !== undefined) return known
    const { nodeReplicas, localClient, deps } = this.#node
    nodeReplicas.watches.listeners.add(this.#onChange)
    const { group, state } = replica
    const dispatcher = new Dispatcher(prefix, {
      state,
      links: nodeReplicas.links,
      exists: (key) =>
        (replica.tryPeek()?.lossOf(key) ?? replica.tryPeek()?.peek(key)) !== undefined,
      scan: (scan, done) =>
        localClient.call(
          { kind: 'scan', group, scan, consistency: 'strong' },
          { timeoutMs: SCAN_TIMEOUT_MS * nodeReplicas.links.slowdown },
          done
        ),
      onScanFailure: ({ code }) => {
        if (replica.mayServe && !this.#node.stopping)
          deps.logger.log('warn', 'cannot read a queue', {
            partition: partitionOfGroup(group),
            code
          })
      },
      wake: () => {
        if (this.#woken.has(queue)) return
        this.#woken.add(queue)
        deps.timers.soon(() => {
          this.#woken.delete(queue)
          if (this.#current(replica) === partition)
            runUnlessDamaged(() => dispatcher.dispatch(deps.clock.monotonic()))
        })
      }
    })
    const queue: Queue = { dispatcher, principal, polledAt: 0 }
    partition.queues.set(keyText(prefix), queue)
    return queue
  }

  readonly #onChange = (replica: Replica, change: KeyChange): void => {
    const queues = this.#partitions.get(replica)?.queues
    if (queues !== undefined)
      for (const { dispatcher } of queues.values()) dispatcher.onChange(change)
  }
}
