import type { Cancel, Timers } from '../../../../src/base/platform/clock.ts'
import type { Random } from '../../../../src/base/platform/random.ts'
import { ByteWriter, concatBytes, utf8, utf8Text } from '../../../../src/base/protocol/bytes.ts'
import { type ClusterView, encodeClusterView } from '../../../../src/base/protocol/cluster/view.ts'
import { type Command, decodeCommand } from '../../../../src/base/protocol/commands/command.ts'
import { RESULT } from '../../../../src/base/protocol/commands/result.ts'
import { LOG_READ, LOG_REPLY } from '../../../../src/base/protocol/commit/log-read.ts'
import type { NodeId } from '../../../../src/base/protocol/ids.ts'
import { partitionSetOf } from '../../../../src/base/protocol/keys/partition-set.ts'
import { decodeFrame, FRAME } from '../../../../src/base/protocol/links/frame.ts'
import {
  CLIENT_HELLO,
  encodeHello,
  PROTOCOL_VERSION
} from '../../../../src/base/protocol/links/handshake.ts'
import {
  decodeCancel,
  decodeRelay,
  decodeRequest,
  encodeReply,
  type Reply,
  type Request
} from '../../../../src/base/protocol/links/request.ts'
import { encodeRead } from '../../../../src/base/protocol/reads/read.ts'
import type { Link, TransportHandlers } from '../../../../src/base/transport/transport.ts'
import type {
  CallOperation,
  CallOutcome,
  RequestOptions,
  RouterOptions,
  RouterTransport
} from '../../../../src/client/routing/calls/types.ts'
import { RequestRouter } from '../../../../src/client/routing/request-router.ts'
import { type Process, Simulator } from '../../../../src/testing/simulation/simulator.ts'
import { NOTHING_KNOWN, SETTINGS } from '../../../support/state/cluster-maps.ts'
import { ModelGroup } from './model-group.ts'

export const NODES: readonly NodeId[] = ['nodeA', 'nodeB', 'nodeC']
const CLUSTER = '0123456789abcdef0123456789abcdef'
const PARTITIONS = 2
const EMPTY = new Uint8Array(0)
const STEPS_MAX = 100_000

/** Probabilities in percent. */
export interface Faults {
  readonly loseRequest: number
  readonly loseReply: number
  readonly repeatReply: number
  readonly dropLink: number
  readonly reject: number
  readonly replyUnknown: number
  readonly late: number
  readonly badReply: number
  readonly wrongHint: number
}

export const NO_FAULTS: Faults = {
  loseRequest: 0,
  loseReply: 0,
  repeatReply: 0,
  dropLink: 0,
  reject: 0,
  replyUnknown: 0,
  late: 0,
  badReply: 0,
  wrongHint: 0
}

export function linkTo(peer: NodeId, clusterId = CLUSTER, address?: string): Link {
  const identity = { client: false, clusterId, nodeId: peer, storeId: CLUSTER }
  return {
    peer,
    role: 'node',
    address,
    hello: encodeHello({ ...CLIENT_HELLO, ...identity })
  }
}

/** Runs a router against model nodes in virtual time. */
export class ModelCluster {
  readonly sim: Simulator
  readonly router: RequestRouter
  readonly groups: readonly ModelGroup[]
  readonly sent: { readonly node: NodeId; readonly request: Request }[] = []
  readonly cancelled: number[] = []
  readonly dialled: string[] = []
  readonly outcomes = new Map<number, CallOutcome[]>()
  readonly endedAt = new Map<number, number>()
  readonly alive = new Set(NODES)
  /** Nodes that stay linked but never reply. */
  readonly frozen = new Set<NodeId>()
  /** Nodes that are stuck at an old epoch but still reachable by the client. */
  readonly behind = new Map<NodeId, number>()
  /** Added in each direction. */
  readonly extraDelayMs = new Map<NodeId, number>()
  /** Entries that a node's replicas have not applied yet. */
  readonly lag = new Map<NodeId, number>()
  readonly unjoined = new Set<NodeId>()
  /** Answers every `basis` request, as a replica that has stopped applying would. */
  staleBasis: number | undefined
  faults: Faults = NO_FAULTS
  /** The `queues` option of puts and gets. */
  queues = true
  /** Selects the reads and writes that the leader rejects as `overloaded`. */
  isRefused: (request: Request) => boolean = () => false
  onSend: (request: Request) => void = () => {}
  /** Gets the router's own buffers, whereas `onSend` gets a copy. */
  onFrame: (parts: readonly Uint8Array[]) => void = () => {}
  epoch = 1
  wakes = 0
  readonly #process: Process
  readonly #random: Random
  /** The id of the current link to each node. */
  readonly #links = new Map<NodeId, number>()
  #lastLink = 0
  #steps = 0
  #handlers: TransportHandlers | undefined
  readonly #cancels = new Map<number, Cancel>()
  readonly #outgoing: (() => void)[] = []

  constructor(seed: string, options: Partial<RouterOptions> = {}) {
    this.sim = new Simulator(seed)
    this.#process = this.sim.spawn('client')
    this.#random = this.sim.random.fork('chance')
    const groups: ModelGroup[] = []
    for (const group of [0, 1, 2]) groups.push(new ModelGroup(NODES[group % 3] as NodeId, groups))
    this.groups = groups
    const seeds = NODES.map((node) => `/seed/${node}`)
    const random = this.sim.random.fork('machine')
    const ports = {
      clock: this.#process.clock,
      timers: this.#timers(),
      transport: this.#transport()
    }
    this.router = new RequestRouter({ ...ports, random, seeds, ...options })
  }

  get now(): number {
    return this.sim.now
  }

  start(): void {
    this.#step(() => this.router.start(() => {}))
  }

  call(call: number, operation: CallOperation, options: RequestOptions): void {
    const done = (outcome: CallOutcome): void => {
      this.outcomes.set(call, [...(this.outcomes.get(call) ?? []), outcome])
      this.endedAt.set(call, this.now)
    }
    this.#step(() => this.#cancels.set(call, this.router.call(operation, options, done)))
  }

  cancel(call: number): void {
    this.#step(() => this.#cancels.get(call)?.())
  }

  deliver(node: NodeId, reply: Reply): void {
    const frame = concatBytes(encodeReply(reply, PROTOCOL_VERSION))
    this.#step(() => this.#handlers?.frame(node, frame, 'main'))
  }

  updateView(view: ClusterView): void {
    this.#step(() => this.router.updateView(view))
  }

  put(call: number, key: string, timeoutMs = 3_000): void {
    const operation = { type: 'put', key: utf8(key), value: utf8(`value ${call}`) } as const
    const mutation = { kind: 'mutate', operation } as const
    this.call(call, mutation, { timeoutMs, queues: this.queues })
  }

  /** Writes the call's value to all keys in one transaction. */
  putAll(call: number, keys: readonly string[], timeoutMs = 3_000): void {
    const value = utf8(`value ${call}`)
    const writes = keys.map((key) => ({ type: 'put', key: utf8(key), value }) as const)
    const operation = { kind: 'transact', checks: [], writes } as const
    this.call(call, operation, { timeoutMs })
  }

  get(call: number, key: string, consistency: 'strong' | 'session' | 'eventual' = 'strong'): void {
    const operation = { kind: 'get', key: utf8(key), consistency } as const
    this.call(call, operation, { timeoutMs: 3_000, queues: this.queues })
  }

  run(ms: number): void {
    this.sim.runUntil(this.now + ms)
  }

  /** Throws unless the call has completed exactly once. */
  outcome(call: number): CallOutcome {
    const all = this.outcomes.get(call) ?? []
    if (all.length !== 1) throw new Error(`call ${call} ended ${all.length} times`)
    return all[0] as CallOutcome
  }

  applications(call: number): number {
    let count = 0
    for (const group of this.groups) count += group.applications.get(`value ${call}`) ?? 0
    return count
  }

  commands(): Command[] {
    return this.sent
      .filter(({ request }) => request.kind === 'mutate')
      .map(({ request }) => decodeCommand(request.body))
  }

  view(epoch = this.epoch): ClusterView {
    const members = (first: number): { node: NodeId; replica: number; voter: true }[] =>
      NODES.map((_, i) => ({
        node: NODES[(first + i) % 3] as NodeId,
        replica: first * 3 + i + 1,
        voter: true
      }))
    const map = {
      clusterId: CLUSTER,
      epoch,
      clusterVersion: PROTOCOL_VERSION,
      settings: { ...SETTINGS, partitions: PARTITIONS },
      nodes: NODES.map((id) => ({
        id,
        storeId: CLUSTER,
        addresses: [`/ip4/127.0.0.1/tcp/${NODES.indexOf(id) + 1}`],
        http: '',
        zone: '',
        state: 'up' as const
      })),
      placements: [0, 1, 2].map((group) => ({ group, members: members(group) })),
      firstReplicas: 0,
      nextReplica: 100
    } as const
    return {
      map,
      leaders: this.groups.map((group) => group.leader),
      ...NOTHING_KNOWN
    }
  }

  link(node: NodeId): void {
    if (this.#links.has(node) || !this.alive.has(node)) return
    this.#links.set(node, ++this.#lastLink)
    this.#step(() => this.#handlers?.up(linkTo(node)))
  }

  dropLink(node: NodeId): void {
    if (this.#links.delete(node)) this.#step(() => this.#handlers?.down(node, 'dropped'))
  }

  kill(node: NodeId): void {
    this.alive.delete(node)
    this.dropLink(node)
  }

  /** Blocks the client's process, in which the model nodes run too. */
  stall(ms: number): void {
    this.#process.pause(ms)
  }

  later(ms: number, run: () => void): void {
    this.sim.schedule(this.#process, ms, 'model', run)
  }

  /** Runs one event of the router. As with a real transport, its frames leave afterwards. */
  #step(event: () => void): void {
    // A busy loop must fail the test instead of hanging it.
    if (++this.#steps > STEPS_MAX) throw new Error(`busy loop at ${this.now} ms`)
    event()
    for (const transmit of this.#outgoing.splice(0)) transmit()
  }

  #timers(): Timers {
    const { timers } = this.#process
    const wake = (run: () => void): void => {
      this.wakes++
      this.#step(run)
    }
    return {
      after: (ms, run) => timers.after(ms, () => wake(run)),
      soon: (run) => timers.soon(() => wake(run)),
      afterOutput: (run) => timers.afterOutput(() => wake(run)),
      nextTurn: (run) => timers.nextTurn(() => wake(run))
    }
  }

  /** Ignores `close`, so that only the test ends links. */
  #transport(): RouterTransport {
    return {
      start: (handlers) => {
        this.#handlers = handlers
        for (const node of this.#links.keys()) handlers.up(linkTo(node))
      },
      dial: (address) => this.#dial(address),
      send: (node, parts) => {
        this.onFrame(parts)
        const { kind, head, body } = decodeFrame(concatBytes(parts))
        if (kind === FRAME.cancel) this.cancelled.push(decodeCancel(head, body))
        else if (kind === FRAME.relay) {
          const { node: target, request } = decodeRelay(head, body)
          this.#outgoing.push(() => this.#transmit(node, request, target))
        } else {
          const request = decodeRequest(head, body)
          this.sent.push({ node, request })
          this.#outgoing.push(() => this.#transmit(node, request))
        }
        return true
      },
      close: () => {},
      stop: (done) => done()
    }
  }

  #dial(address: string): void {
    this.dialled.push(address)
    const node = NODES.find(
      (id, i) => address === `/seed/${id}` || address === `/ip4/127.0.0.1/tcp/${i + 1}/p2p/${id}`
    )
    this.later(2, () => {
      if (node !== undefined && this.alive.has(node)) this.link(node)
      else this.#step(() => this.#handlers?.dialFailed(address, 'refused'))
    })
  }

  #happens(percent: number): boolean {
    return percent > 0 && this.#random.below(100) < percent
  }

  /** `node` relays the request if `target` is another node. */
  #transmit(node: NodeId, request: Request, target = node): void {
    this.onSend(request)
    const link = this.#links.get(node)
    if (link === undefined || this.#happens(this.faults.loseRequest)) return
    const delay = 1 + this.#random.below(4) + (this.extraDelayMs.get(node) ?? 0)
    if (this.#happens(this.faults.dropLink)) {
      this.later(delay + this.#random.below(3) - 1, () => {
        if (this.faults.dropLink > 0) this.dropLink(node)
      })
    }
    const late = this.#happens(this.faults.late) ? this.#random.below(4_000) : 0
    this.later(delay + late, () => {
      if (!this.alive.has(node) || this.frozen.has(node) || this.frozen.has(target)) return
      this.#reply(node, link, this.#serve(target, request))
    })
  }

  #reply(node: NodeId, link: number, reply: Reply): void {
    if (this.#happens(this.faults.loseReply)) return
    const times = this.#happens(this.faults.repeatReply) ? 2 : 1
    for (let i = 0; i < times; i++) {
      this.later(1 + this.#random.below(4) + (this.extraDelayMs.get(node) ?? 0), () => {
        if (this.#links.get(node) === link) this.deliver(node, reply)
      })
    }
  }

  #serve(node: NodeId, request: Request): Reply {
    const group = this.groups[request.group] as ModelGroup
    const epoch = this.unjoined.has(node) ? 0 : (this.behind.get(node) ?? this.epoch)
    const base = { id: request.id, message: '', applied: 0, leader: '', epoch }
    const reply: Reply = { ...base, outcome: 'ok', code: '', waitMs: 0, body: EMPTY }
    const rejected = (code: Reply['code'], more: Partial<Reply> = {}): Reply => {
      return { ...reply, outcome: 'rejected', code, ...more }
    }
    // The relay has no link to the node.
    if (!this.alive.has(node)) return rejected('closed')
    if (epoch === 0) return rejected('not_leader')
    if (request.kind === 'map') return { ...reply, body: encodeClusterView(this.view(epoch)) }
    if (request.epoch < epoch) return rejected('wrong_epoch')
    if (request.kind === 'basis') return { ...reply, applied: this.staleBasis ?? group.applied }
    const any = request.kind === 'get' && request.consistency !== 'strong'
    if (group.leader !== node && !any) {
      return rejected('not_leader', { leader: this.#hint(group) })
    }
    if (this.isRefused(request)) return rejected('overloaded', { waitMs: 30 })
    if (this.#happens(this.faults.reject)) {
      return this.#happens(50) ? rejected('unavailable') : rejected('overloaded', { waitMs: 30 })
    }
    if (request.kind === 'mutate') return this.#mutate(group, request, reply)
    const applied = Math.max(0, group.applied - (this.lag.get(node) ?? 0))
    if (request.consistency === 'session' && applied < request.minApplied) {
      return rejected('not_leader', { leader: this.#hint(group) })
    }
    const readOf = (key: Uint8Array) => encodeRead(group.records.get(utf8Text(key) ?? ''), 0)
    if (request.kind !== 'log-read') return { ...reply, applied, body: readOf(request.body) }
    const { keys } = LOG_READ.decode(request.body)
    const body = LOG_REPLY.encode({
      partitions: partitionSetOf([request.group]),
      stamp: applied,
      isAtomic: true,
      reads: keys.map((key) => ({ group: request.group, applied, read: readOf(key) })),
      pages: [],
      scanned: [],
      verdict: 'current'
    })
    return { ...reply, applied, body }
  }

  #hint(group: ModelGroup): NodeId {
    if (this.#happens(this.faults.wrongHint)) return ['', ...NODES][this.#random.below(4)] ?? ''
    return group.leader
  }

  #mutate(group: ModelGroup, request: Request, reply: Reply): Reply {
    const command = decodeCommand(request.body)
    const rejection = group.rejection(command)
    if (rejection !== undefined)
      return { ...reply, outcome: 'rejected', code: rejection, applied: group.applied }
    if (this.#happens(this.faults.replyUnknown)) {
      // The leader steps down; its entry may still be applied much later.
      if (this.#happens(50)) this.later(this.#random.below(6_000), () => group.apply(command))
      return { ...reply, outcome: 'unknown', code: 'unknown_outcome' }
    }
    const result = group.apply(command)
    if (typeof result === 'string') return { ...reply, outcome: 'rejected', code: result }
    const writer = new ByteWriter()
    RESULT.write(writer, result)
    const body = this.#happens(this.faults.badReply) ? Uint8Array.of(99) : writer.finish()
    return { ...reply, applied: group.applied, body }
  }
}
