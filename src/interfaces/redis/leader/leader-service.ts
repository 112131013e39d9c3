import { probe } from '../../../base/platform/code-probe.ts'
import { LARGE_BYTES_MIN, LargeKeys } from '../../../base/platform/large-keys.ts'
import { Malformed, unlessMalformed } from '../../../base/protocol/bytes.ts'
import { decodeCommand, operationTypeOf } from '../../../base/protocol/commands/command.ts'
import { groupsOf } from '../../../base/protocol/commands/operations.ts'
import { type GroupId, groupName, SYSTEM_GROUP } from '../../../base/protocol/ids.ts'
import type { KeyChange } from '../../../base/protocol/keys/record.ts'
import type { Request } from '../../../base/protocol/links/request.ts'
import { toByteString } from '../../../client/redis/byte-string.ts'
import { type Call, newCall } from '../../../client/redis/call.ts'
import type { RedisKey } from '../../../client/redis/key-layout.ts'
import { CATALOG_DATABASE, KeyLayout, NO_PLACEMENTS } from '../../../client/redis/key-layout.ts'
import {
  type CommandId,
  DATABASE_SIZE,
  decodeProgram,
  decodeQuery,
  type Program,
  type Query,
  type ReadQuery
} from '../../../client/redis/messages.ts'
import type { Argv, ByteString } from '../../../client/redis/reply.ts'
import type { AccessControl } from '../../../core/auth/access-control.ts'
import type { Caller } from '../../../core/mesh/links/seed-and-member-links.ts'
import type { ReadView } from '../../../core/replication/partition/read-view.ts'
import { isConfirmedBy } from '../../../core/replication/reads/read-index.ts'
import type { Replica } from '../../../core/replication/replica.ts'
import { decodeOrReject, ok, type Responder, rejected } from '../../../core/replication/replies.ts'
import { changedKey } from '../../../core/state/keys/keys.ts'
import { Evaluation } from '../evaluation/evaluation.ts'
import { TimeSequence } from '../evaluation/time-sequence.ts'
import { SLICE_MS } from '../evaluation/time-slices.ts'
import { CALL_OPTIONS, forAll, REQUEST_BYTES_TARGET } from '../executor/partition-client.ts'
import { queryNeeds } from '../request-needs.ts'
import { CallPrefetcher, type PrefetchDeps } from './call-prefetcher.ts'
import { ChangePolls } from './change-polls.ts'
import type { DatabaseSizes } from './database-sizes.ts'
import type { FieldExpiries } from './field-expiries.ts'
import { LocalRows } from './local-rows.ts'
import { NewKeys } from './new-keys.ts'
import { answerCount } from './partition-counts.ts'
import { ReadQueue } from './read-queue.ts'
import { evaluateReads, fetchRows } from './reads.ts'
import { WriteQueue } from './write-queue.ts'
import type { PostponedWrite } from './write-request.ts'

/** The maximum number of blocked commands per partition. */
const BLOCKED_MAX = 50_000

const NODES_ONLY = 'only nodes may send this Redis request'

type RedisRequest = Pick<Request, 'kind' | 'body' | 'principal' | 'timeoutMs'>

type PacedRead = (view: ReadView, responder: Responder) => void

interface Write {
  readonly type: 'write'
  readonly id: CommandId
  readonly program: Program
}

interface LeaderDeps extends PrefetchDeps {
  readonly access: Pick<AccessControl, 'checkPrincipal'>
  readonly databaseSizes: DatabaseSizes
  readonly fieldExpiries: Pick<FieldExpiries, 'expire'>
  partitions(): number
}

interface Partition {
  readonly reads: ReadQueue
  readonly writes: WriteQueue
  readonly polls: ChangePolls
  readonly times: TimeSequence
}

/** Serves the Redis requests for the partitions that this node leads. */
export class LeaderService {
  readonly #deps: LeaderDeps
  readonly #partitions = new Map<Replica, Partition>()
  readonly #prefetcher: CallPrefetcher
  readonly #newKeys = new NewKeys()
  /** The first keys of the reads that took long or had a large reply. */
  readonly #largeKeys: LargeKeys
  /**
   * The layout that the latest read or prefetch used. It is reused because it caches each
   * database's group.
   */
  #readLayout: KeyLayout | undefined

  constructor(deps: LeaderDeps) {
    this.#deps = deps
    this.#prefetcher = new CallPrefetcher(deps)
    this.#largeKeys = new LargeKeys(deps.clock)
  }

  serve(replica: Replica, request: RedisRequest, responder: Responder, sender: Caller): void {
    if (request.body.length <= REQUEST_BYTES_TARGET)
      this.#serve(replica, request, responder, sender)
    // If this node has sent it, encoding it has filled this turn.
    else this.#deps.timers.nextTurn(() => this.#serve(replica, request, responder, sender))
  }

  #serve(replica: Replica, request: RedisRequest, responder: Responder, sender: Caller): void {
    if (!replica.mayServe) {
      responder.respond(replica.notLeader())
      return
    }
    const decode = (body: Uint8Array): Query | Write => {
      const query = request.kind === 'mutate' ? decodeWrite(body) : decodeQuery(body)
      if (replica.group === SYSTEM_GROUP) throw new Malformed('the system group holds no keys')
      if ((sender !== 'client' && request.principal === '') || isOpen(query)) return query
      if (query.type !== 'read' && query.type !== 'write') throw new Malformed(NODES_ONLY)
      const program = this.#restrict(query.program, request)
      return query.type === 'read' ? { type: 'read', program } : { ...query, program }
    }
    const isLocal = sender === 'self'
    const query = decodeOrReject(request.body, decode, responder)
    const refusal =
      query !== undefined &&
      isOpen(query) &&
      this.#deps.access.checkPrincipal(request.principal, queryNeeds(query))
    if (refusal) responder.respond(rejected(refusal.code, refusal.message))
    else if (query !== undefined) {
      const serve = (): void => {
        if (query.type !== 'write') return this.#serveQuery(replica, query, responder, isLocal)
        const { id, program } = query
        const { timeoutMs } = request
        const write = { id, program, responder, waits: false, since: 0, isLocal, timeoutMs }
        this.#partition(replica).writes.submit(write)
      }
      if (this.#prefetcher.isCold) this.#prefetch(replica, query, responder, serve)
      else serve()
    }
  }

  #prefetch(replica: Replica, query: Query | Write, responder: Responder, serve: () => void): void {
    const resume = (): void => {
      const { nodeReplicas, clock } = this.#deps
      if (responder.isExpired(clock.monotonic())) return
      if (replica.mayServe && nodeReplicas.get(replica.group) === replica) serve()
      else responder.respond(replica.notLeader())
    }
    if (query.type === 'fetch') {
      this.#prefetcher.forRows(replica, query.storedKeys, query.pages, resume)
    } else if ('program' in query) {
      const calls = { program: query.program, layout: this.#layoutOf(query.program) }
      const request = query.type === 'read' ? { ...calls, responder } : calls
      this.#prefetcher.forCalls(replica, request, resume)
    } else serve()
  }

  #layoutOf({ settings: { placements } }: Program): KeyLayout {
    if (this.#readLayout?.placements !== placements)
      this.#readLayout = new KeyLayout(placements, this.#deps.partitions())
    return this.#readLayout
  }

  /** A transaction or round reaches its other partitions without a command of their own. */
  postpones(replica: Replica, command: Uint8Array, write: PostponedWrite): boolean {
    if (this.#partitions.get(replica)?.writes.postpones(write)) return true
    const type = operationTypeOf(command)
    if (type !== 'transact' && type !== 'prepare-round' && type !== 'resolve-round') return false
    return this.#postponingQueue(replica, command)?.postpones(write) ?? false
  }

  /** Whether the anchor of a batch of writes, or another of its partitions, postpones writes. */
  stopsBatch(anchor: Replica, command: Uint8Array): boolean {
    if (this.#partitions.get(anchor)?.writes.isPostponing) return true
    return this.#postponingQueue(anchor, command) !== undefined
  }

  #postponingQueue(replica: Replica, command: Uint8Array): WriteQueue | undefined {
    for (const [{ log, group }, { writes }] of this.#partitions)
      if (writes.isPostponing && log === replica.log && hasPart(command, group)) return writes
    return undefined
  }

  /** See `LongWrite.awaitsCommit`. */
  awaitsCommit(replica: Replica): boolean {
    return this.#partitions.get(replica)?.writes.awaitsCommit ?? false
  }

  onChange(replica: Replica, change: KeyChange): void {
    this.#newKeys.onChange(replica, change)
    const partition = this.#partitions.get(replica)
    if (partition === undefined) return
    partition.writes.onChange(change)
    if (partition.polls.size > 0) partition.polls.onChange(toByteString(changedKey(change)))
  }

  tick(now: number): void {
    this.#newKeys.tick()
    for (const [replica, { reads, writes, polls }] of this.#partitions) {
      reads.tick(now)
      writes.tick(now)
      polls.tick(now)
      // Damage may have interrupted a batch, after which the queue never becomes idle.
      const isDone = replica.damage !== undefined || (!replica.mayServe && writes.isIdle)
      if (!isDone) continue
      writes.close()
      this.#partitions.delete(replica)
    }
  }

  #serveQuery(replica: Replica, query: Query, responder: Responder, isLocal: boolean): void {
    if (query.type === 'read') this.#read(replica, query, responder)
    else if (query.type === 'fetch') {
      const hasRows = query.mode === 'heads' || query.pages.length > 0
      const key = (hasRows && query.storedKeys[0]) || ''
      const fetch: PacedRead = (view, paced) => fetchRows(replica, view, query, paced)
      replica.read('strong', responder, () => this.#pace(replica, responder, key, fetch))
    } else if (query.type === 'count') answerCount(replica, responder)
    else if (query.type === 'new-keys') this.#newKeys.answer(replica, query, responder)
    else if (query.type === 'size') {
      this.#deps.databaseSizes.measure(query.database, replica.group, (size) =>
        responder.respond(ok(0, DATABASE_SIZE.encode(size)))
      )
    } else {
      const partition = this.#partition(replica)
      const endsWait = query.type === 'wait' && query.program.runs.length === 0
      if (blockedIn(partition) >= BLOCKED_MAX && !endsWait) {
        const message =
          `${groupName(replica.group)} has reached its limit of ` +
          `${BLOCKED_MAX} blocked commands`
        responder.respond(rejected('unavailable', message))
      } else if (query.type === 'wait') {
        partition.writes.submit({
          ...query,
          responder: withoutRenumbering(responder),
          waits: true,
          isLocal,
          timeoutMs: CALL_OPTIONS.timeoutMs
        })
      } else partition.polls.add(query.keys, responder, this.#deps.clock.monotonic())
    }
  }

  #read(replica: Replica, { program, confirmation }: ReadQuery, responder: Responder): void {
    const deps = this.#deps
    const layout = this.#layoutOf(program)
    const firstKey = program.runs[0]?.[0]?.commands[0]?.[1] ?? ''
    let time: number | undefined
    let expired: Set<ByteString> | undefined
    const evaluate: PacedRead = (view, paced) => {
      const { times } = this.#partition(replica)
      const source = new LocalRows(replica, view, true, time)
      const inlineUnitsMax = this.#mayReturn(program) ? deps.inlineUnitsMax : undefined
      const options = { source, layout, times, isReadOnly: true, inlineUnitsMax }
      const evaluation = new Evaluation(deps, options)
      const reply = evaluateReads(evaluation, program)
      const nameOf = ({ database, key }: RedisKey): ByteString => layout.storedKey(database, key)
      const due = evaluation.expiredHashes.filter((key) => !expired?.has(nameOf(key)))
      if (due.length === 0 || replica.state.barriers.isSealed) return paced.respond(reply)
      // Log the expiry before reporting it. The read keeps its time, or further fields could
      // become due for ever.
      probe('redis: a read waits for the expiry of hash fields')
      if (this.#partition(replica).writes.isDelayed) responder.park?.()
      time = source.time
      expired = new Set([...(expired ?? []), ...due.map(nameOf)])
      forAll(
        due,
        (key, done) => deps.fieldExpiries.expire(key, done),
        () => (replica.mayServe ? run() : responder.respond(replica.notLeader()))
      )
    }
    const run = (): void => this.#pace(replica, responder, firstKey, evaluate)
    if (confirmation !== undefined && isConfirmedBy(replica, confirmation)) {
      probe('redis: the sender of a read confirms the leader')
      run()
    } else this.#partition(replica).reads.add({ responder, run })
  }

  /**
   * Whether slow reads may go back to their sender. The client library cannot evaluate commands,
   * but it reads in small parts and runs no scripts.
   */
  #mayReturn({ runs, reservedBytes }: Program): boolean {
    const isScript = ([name]: Argv): boolean => this.#deps.commands.find(name)?.type === 'context'
    return (
      reservedBytes !== undefined || runs.flat().some(({ commands }) => commands.some(isScript))
    )
  }

  /** Runs a confirmed read in its time slice. Reads of keys that were large recently go last. */
  #pace(replica: Replica, responder: Responder, key: string, read: PacedRead): void {
    const { nodeReplicas, clock, slices } = this.#deps
    const largeKeys = this.#largeKeys
    const run = (): void => {
      const startedAt = clock.monotonic()
      if (nodeReplicas.isStopped || responder.isExpired(startedAt)) return
      const respond: Responder['respond'] = (reply) => {
        const isLarge = reply.body.length >= LARGE_BYTES_MIN
        if (isLarge) slices.spend(reply.body.length)
        if (isLarge || clock.monotonic() - startedAt >= SLICE_MS) largeKeys.add(key)
        else if (!largeKeys.isEmpty) largeKeys.delete(key)
        responder.respond(reply)
      }
      const park = (): void => responder.park?.()
      const view = replica.tryRead()
      if (view) read(view, { respond, park, isExpired: (now) => responder.isExpired(now) })
      else replica.leaderReads.resume(responder, () => this.#pace(replica, responder, key, read))
    }
    slices.run(run, () => !largeKeys.isEmpty && largeKeys.has(key))
  }

  /** A client may run only data commands, and only with its own permissions. */
  #restrict({ settings, runs }: Program, { kind, principal }: RedisRequest): Program {
    const restrictCall = ({ database, commands }: Call): Call => {
      for (const [name] of commands) {
        const command = this.#deps.commands.find(name)
        const isAllowed = command?.type === 'data' && (command.isReadOnly || kind === 'mutate')
        if (!isAllowed || database === CATALOG_DATABASE) throw new Malformed(NODES_ONLY)
      }
      return { ...newCall(database, commands, principal), watched: [] }
    }
    // A client cannot publish events, so nodes would wait in vain for their sequence numbers.
    return {
      settings: { ...settings, events: '' },
      runs: runs.map((calls) => calls.map(restrictCall))
    }
  }

  #partition(replica: Replica): Partition {
    return this.#partitions.getOrInsertComputed(replica, () => {
      const layout = new KeyLayout(NO_PLACEMENTS, this.#deps.partitions())
      const times = new TimeSequence()
      const writes = new WriteQueue(replica, this.#deps, layout, times)
      const reads = new ReadQueue(replica, this.#deps.timers)
      return { times, reads, writes, polls: new ChangePolls(replica) }
    })
  }
}

/** Whether a user with the right permissions may send the query, although it has no commands. */
const isOpen = (query: Query | Write): query is Query & { type: 'size' | 'new-keys' } =>
  query.type === 'size' || query.type === 'new-keys'

const blockedIn = ({ writes, polls }: Partition): number => writes.blockedCount + polls.size

function decodeWrite(bytes: Uint8Array): Write {
  const command = decodeCommand(bytes)
  if (command.operation.type !== 'evaluate') throw new Malformed('expected an evaluate command')
  return { type: 'write', id: command, program: decodeProgram(command.operation.program) }
}

/**
 * Reports `session_expired` as `unavailable`, so that the sender's router does not renumber the
 * command. A blocking command uses its own session, not the router's.
 */
function withoutRenumbering(responder: Responder): Responder {
  return {
    respond: (reply) => {
      responder.respond(
        reply.code === 'session_expired' ? { ...reply, code: 'unavailable' } : reply
      )
    },
    isExpired: (now) => responder.isExpired(now)
  }
}

/** False for a malformed command, which the request handler rejects. */
function hasPart(command: Uint8Array, group: GroupId): boolean {
  return unlessMalformed(() => groupsOf(decodeCommand(command).operation))?.includes(group) ?? false
}
