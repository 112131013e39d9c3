import { Holdings } from '../../../base/protocol/access/holdings.ts'
import {
  type Command,
  decodeCommand,
  encodeCommand,
  hasOnce,
  type Operation,
  operationTypeOf,
  sessionOf
} from '../../../base/protocol/commands/command.ts'
import { PESSIMISTIC_LOCK_REQUEST } from '../../../base/protocol/commit/pessimistic-lock.ts'
import { SYSTEM_GROUP } from '../../../base/protocol/ids.ts'
import type { Request } from '../../../base/protocol/links/request.ts'
import { decodeWatchQuery } from '../../../base/protocol/reads/watch.ts'
import { CHECK_MS, RETRY_MS } from '../../../base/protocol/timing.ts'
import type { PeerId } from '../../../base/transport/transport.ts'
import type { Caller } from '../../mesh/links/seed-and-member-links.ts'
import type { NodeReplicas } from '../../replication/node-replicas.ts'
import { WAITING_MAX } from '../../replication/partition/held-requests.ts'
import type { Replica } from '../../replication/replica.ts'
import { decodeOrReject, lookupResult, rejected } from '../../replication/replies.ts'
import { POLLS_MAX, WATCHED_GROUPS_MAX } from '../../replication/watches/watches.ts'
import { clientSessionsMax } from '../../state/sessions/sessions.ts'
import { type Demand, limitsOf, PartitionTables } from '../shares/partition-tables.ts'
import { isCrowded, SessionEviction } from '../shares/session-eviction.ts'
import { entriesFor, type Shares, type Usage } from '../shares/shares.ts'
import type { ActiveRequest } from './active-request.ts'
import { PARKED_BYTES_MAX, PARKED_OVERHEAD_BYTES } from './admission-control.ts'

/** Up to this part of a table, ordinary writes and transactions are not decoded to count them. */
const UNCOUNTED_SHARE = 0.05
const ALWAYS_COUNTED: ReadonlySet<Operation['type'] | undefined> = new Set([
  'acquire',
  'backup',
  'claim',
  'once'
] as const)
/** The polls for lock grants that one node holds, and the size of their keys. */
const LOCK_WAITS_MAX = 50_000
const LOCK_WAIT_BYTES_MAX = 64 * 1024 * 1024
const TOO_MANY_CLIENTS =
  'too many clients have recently written to this partition. ' +
  'Reuse one connected client, call close() on each that is done, or use the HTTP API'

export interface RequestSharesDeps {
  readonly nodeReplicas: NodeReplicas
  readonly shares: Shares
  callerOf(peer: PeerId): Caller
}

/**
 * Refuses requests that would take more than their principal's share of a table. It decides before
 * anything is proposed, so replicas need not agree on it. A method that returns false has answered
 * the request.
 */
export class RequestShares {
  readonly #deps: RequestSharesDeps
  readonly #tables = new WeakMap<Replica, PartitionTables>()
  readonly #eviction = new SessionEviction()
  readonly #polls = new Holdings()
  readonly #waiting = new Holdings()
  readonly #lockWaits = new Holdings()
  #countsTransactions = false
  #observeAt = 0

  constructor(deps: RequestSharesDeps) {
    this.#deps = deps
  }

  /** Call it about ten times a second. */
  tick(now: number): void {
    const { nodeReplicas, shares } = this.#deps
    const observes = now >= this.#observeAt
    if (observes) {
      this.#observeAt = now + CHECK_MS
      shares.observe(this.#watches())
    }
    this.#countsTransactions = false
    for (const replica of nodeReplicas.replicas()) {
      if (!replica.hasState || replica.group === SYSTEM_GROUP) continue
      this.#countsTransactions ||= isFilling(replica)
      if (!replica.mayServe) continue
      this.#eviction.tick(replica, now)
      if (observes) for (const usage of this.#tablesOf(replica).usages) shares.observe(usage)
    }
  }

  admitsPoll(active: ActiveRequest): boolean {
    const { principal, body } = active.request
    if (principal === '') return true
    const query = decodeOrReject(body, decodeWatchQuery, active)
    if (query === undefined) return false
    const count = Math.max(1, pollsFor(query.positions.length))
    // The polls of users are pending until they are answered, so they must not count twice.
    const watches = this.#watches()
    const usage = { ...watches, used: Math.max(0, watches.used - this.#polls.total), holdings: [] }
    return this.#grant(active, [{ usage, count, pending: this.#polls }])
  }

  /** For a read or write that waits for a lock or a transaction. */
  admitsWait(active: ActiveRequest): boolean {
    const { principal, group } = active.request
    if (principal === '') return true
    const count = entriesFor(active.bytes + PARKED_OVERHEAD_BYTES, PARKED_BYTES_MAX, WAITING_MAX)
    const usage: Usage = { table: 'waiting requests', capacity: WAITING_MAX, used: 0, holdings: [] }
    const replica = this.#deps.nodeReplicas.get(group)
    const ofPartition = replica === undefined ? [] : [this.#tablesOf(replica).waitDemand('waits')]
    return this.#grant(active, [{ usage, count, pending: this.#waiting }, ...ofPartition])
  }

  admitsLockWait(active: ActiveRequest, replica: Replica): boolean {
    if (!replica.isLeader) return true
    const count = Math.max(1, entriesFor(active.bytes, LOCK_WAIT_BYTES_MAX, LOCK_WAITS_MAX))
    const usage: Usage = {
      table: 'waiting requests',
      capacity: LOCK_WAITS_MAX,
      used: 0,
      holdings: []
    }
    const ofPartition = this.#tablesOf(replica).waitDemand('grants')
    return this.#grant(active, [{ usage, count, pending: this.#lockWaits }, ofPartition])
  }

  admitsMutation(active: ActiveRequest, replica: Replica): boolean {
    if (!replica.isLeader) return true
    if (this.#needsSessionOfNodes(active, replica)) return this.#refuse(active, TOO_MANY_CLIENTS)
    const { request, from } = active
    if (hasShare(request, replica) && !this.#admitsCommand(active, replica)) return false
    if (isCrowded(replica.state))
      this.#eviction.onCommand(replica, request, this.#deps.callerOf(from))
    return true
  }

  #needsSessionOfNodes({ from, request }: ActiveRequest, replica: Replica): boolean {
    const { sessions } = replica.state
    if (sessions.count < clientSessionsMax(replica.state.limits.small)) return false
    const id = this.#deps.callerOf(from) === 'client' ? sessionOf(request.body) : undefined
    return id !== undefined && !sessions.admitsClient(id, replica.clock.peek(), limitsOf(replica))
  }

  #admitsCommand(active: ActiveRequest, replica: Replica): boolean {
    const { principal, body } = active.request
    // The callers of a node, as over HTTP, all use the node's session.
    const ownsSession = this.#deps.callerOf(active.from) === 'client'
    if (!this.#isCounted(body, replica, ownsSession)) return true
    const command = decodeOrReject(body, decodeCommand, active)
    if (command === undefined) return false
    if (lookupResult(replica.state, command) !== undefined) return true
    const written = ownsSession ? this.#replicasOf(command, replica) : []
    active.onEnd(() => {
      for (const { state } of written) state.sessions.attribute(command.session, principal)
    })
    const demands = written.flatMap((each) => this.#tablesOf(each).sessionDemands(command))
    const tables = this.#tablesOf(replica)
    const once = command.once && tables.keyDemand(command.once.key, 0, principal)
    const all = [...demands, tables.demandOf(command.operation, principal), once]
    return this.#grant(
      active,
      all.filter((demand) => demand !== undefined)
    )
  }

  #isCounted(body: Uint8Array, { state }: Replica, ownsSession: boolean): boolean {
    const type = operationTypeOf(body)
    if (ALWAYS_COUNTED.has(type) || (type === 'transact' && this.#countsTransactions)) return true
    if (!ownsSession || type === 'close-session') return hasOnce(body)
    const { sessions, limits } = state
    if (sessions.resultCount > UNCOUNTED_SHARE * limits.large.resultsMax) return true
    return sessions.find(sessionOf(body) ?? '')?.principal === undefined
  }

  /** This node's replicas of the partitions in which the command needs a session. */
  #replicasOf({ operation }: Command, replica: Replica): readonly Replica[] {
    if (operation.type !== 'transact') return [replica]
    return operation.parts
      .flatMap(({ group }) => this.#deps.nodeReplicas.get(group) ?? [])
      .filter(({ hasState }) => hasState)
  }

  admitsPessimisticLock(active: ActiveRequest, replica: Replica): boolean {
    if (!hasShare(active.request, replica)) return true
    const request = decodeOrReject(active.request.body, PESSIMISTIC_LOCK_REQUEST.decode, active)
    if (request === undefined) return false
    if (request.type !== 'acquire' || replica.log.pessimisticLocks.find(replica.group, request))
      return true
    return this.#grant(active, [this.#tablesOf(replica).pessimisticLockDemand(active.bytes)])
  }

  #grant(active: ActiveRequest, demands: readonly Demand[]): boolean {
    const { principal } = active.request
    for (const demand of demands) {
      const refusal = this.#deps.shares.refusal(withPending(demand), principal, demand.count)
      if (refusal !== undefined) return this.#refuse(active, refusal)
    }
    for (const { count, pending, onStart, onEnd } of demands) {
      pending?.add(principal, count)
      onStart?.()
      active.onEnd(({ outcome }) => {
        pending?.add(principal, -count)
        onEnd?.(outcome === 'ok')
      })
    }
    return true
  }

  /** With `applied`, the client backs off from the partition, and not from the whole node. */
  #refuse(active: ActiveRequest, message: string): false {
    const applied = this.#deps.nodeReplicas.get(active.request.group)?.state.applied.index ?? 0
    active.respond(rejected('overloaded', message, { waitMs: RETRY_MS, applied }))
    return false
  }

  #watches(): Usage {
    const { waiting, watchedGroups } = this.#deps.nodeReplicas.watches
    const used = Math.max(waiting, pollsFor(watchedGroups))
    return { table: 'watches', capacity: POLLS_MAX, used, holdings: [this.#polls] }
  }

  #tablesOf(replica: Replica): PartitionTables {
    return this.#tables.getOrInsertComputed(replica, () => new PartitionTables(replica))
  }
}

/** The command to propose for an admitted request. An `acquire` gets the request's principal. */
export function commandOf(request: Request, replica: Replica): Uint8Array {
  const { body, principal } = request
  if (!hasShare(request, replica) || operationTypeOf(body) !== 'acquire') return body
  const command = decodeCommand(body)
  const operation = { ...command.operation, principal }
  return encodeCommand({ ...command, operation })
}

/** Only the leader of a partition counts shares, and only those of users and visitors. */
const hasShare = ({ principal }: Request, replica: Replica): boolean =>
  principal !== '' && replica.isLeader && replica.group !== SYSTEM_GROUP

const pollsFor = (groups: number): number => entriesFor(groups, WATCHED_GROUPS_MAX, POLLS_MAX)

function withPending({ usage, pending }: Demand): Usage {
  if (pending === undefined) return usage
  return { ...usage, used: usage.used + pending.total, holdings: [...usage.holdings, pending] }
}

/** Whether one of the tables that transactions add to is beyond UNCOUNTED_SHARE. */
function isFilling({ state: { sessions, idempotencyKeys, limits } }: Replica): boolean {
  const fill = Math.max(
    sessions.count / limits.large.sessionsMax,
    sessions.resultCount / limits.large.resultsMax,
    idempotencyKeys.count / limits.large.idempotencyKeysMax,
    idempotencyKeys.bytes / limits.large.idempotencyBytesMax
  )
  return fill > UNCOUNTED_SHARE
}
