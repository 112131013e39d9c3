import { ByteWriter, concatBytes, utf8 } from '../../../src/base/protocol/bytes.ts'
import { encodeClusterView } from '../../../src/base/protocol/cluster/view.ts'
import { decodeCommand, type Operation } from '../../../src/base/protocol/commands/command.ts'
import { RESULT, type Result } from '../../../src/base/protocol/commands/result.ts'
import { hex } from '../../../src/base/protocol/ids.ts'
import { isDataOperation } from '../../../src/base/protocol/keys/operation.ts'
import { decodeFrame, FRAME } from '../../../src/base/protocol/links/frame.ts'
import {
  CLIENT_HELLO,
  encodeHello,
  type Hello,
  PROTOCOL_VERSION
} from '../../../src/base/protocol/links/handshake.ts'
import {
  decodeRequest,
  encodeReply,
  type Reply,
  type Request
} from '../../../src/base/protocol/links/request.ts'
import { encodeRead } from '../../../src/base/protocol/reads/read.ts'
import type { Transport, TransportHandlers } from '../../../src/base/transport/transport.ts'
import { RequestRouter } from '../../../src/client/routing/request-router.ts'
import { type Process, Simulator } from '../../../src/testing/simulation/simulator.ts'
import { NOTHING_KNOWN, SETTINGS } from '../../support/state/cluster-maps.ts'

const NODE = 'node1'
const ID = 'a'.repeat(32)
const HELLO: Hello = { ...CLIENT_HELLO, client: false, nodeId: NODE, clusterId: ID, storeId: ID }

interface Stored {
  readonly value: Uint8Array
  readonly revision: number
  readonly expiresAt?: number
}

/** A fake transport to one model node in virtual time, and a router connected to it. */
export class OneNode implements Transport {
  readonly self = 'client1'
  readonly sim = new Simulator('one node')
  readonly process: Process = this.sim.spawn('client')
  readonly driver: RequestRouter
  readonly requests: Request[] = []
  readonly closed: string[] = []
  readonly cancels: number[] = []
  readonly records = new Map<string, Stored>()
  hello: Hello = HELLO
  /** Makes `send` return false. */
  full = false
  /** Makes the node ignore requests. */
  silent = false
  /** The number of reads and writes that the node will still reject as overloaded. */
  rejections = 0
  stops = 0
  #handlers: TransportHandlers | undefined
  #linked = false
  #counter = 0

  constructor(clientVersion = PROTOCOL_VERSION) {
    this.driver = new RequestRouter({
      version: clientVersion,
      random: this.process.random,
      seeds: ['/ip4/127.0.0.1/tcp/1'],
      transport: this,
      timers: this.process.timers,
      clock: this.process.clock
    })
  }

  get now(): number {
    return this.sim.now
  }

  run(ms: number): void {
    this.sim.runUntil(this.now + ms)
  }

  respond(reply: Reply): void {
    this.#handlers?.frame(NODE, concatBytes(encodeReply(reply, PROTOCOL_VERSION)), 'main')
  }

  queuedBytes(): number {
    return 0
  }

  fill(): number {
    return this.full ? 1 : 0
  }

  addresses(): readonly string[] {
    return []
  }

  start(handlers: TransportHandlers): void {
    this.#handlers = handlers
  }

  dial(address: string): void {
    this.#later(() => {
      if (this.#linked) return
      this.#linked = true
      this.#handlers?.up({ peer: NODE, role: 'node', hello: encodeHello(this.hello), address })
    })
  }

  send(_peer: string, parts: readonly Uint8Array[]): boolean {
    if (!this.#linked || this.full) return false
    const { kind, head, body } = decodeFrame(concatBytes(parts))
    if (kind === FRAME.cancel) this.cancels.push(Number(head[1]))
    if (kind !== FRAME.request) return true
    const request = decodeRequest(head, body)
    this.requests.push(request)
    if (!this.silent)
      this.#later(() =>
        this.deliver(concatBytes(encodeReply(this.#serve(request), PROTOCOL_VERSION)))
      )
    return true
  }

  /** Delivers a frame from the node to the client. */
  deliver(frame: Uint8Array): void {
    if (this.#linked) this.#handlers?.frame(NODE, frame, 'main')
  }

  close(peer: string, reason: string): void {
    this.closed.push(reason)
    this.#linked = false
    this.#later(() => this.#handlers?.down(peer, reason))
  }

  stop(done: () => void): void {
    this.stops++
    this.#later(done)
  }

  #later(run: () => void): void {
    this.sim.schedule(this.process, 1, 'node', run)
  }

  #serve(request: Request): Reply {
    const reply: Reply = {
      id: request.id,
      outcome: 'ok',
      code: '',
      message: '',
      applied: this.#counter + 1,
      leader: '',
      epoch: 1,
      waitMs: 0,
      body: new Uint8Array(0)
    }
    if (request.kind === 'map') return { ...reply, body: this.#view() }
    if (request.kind === 'basis') return reply
    if (this.rejections > 0) {
      this.rejections--
      return { ...reply, outcome: 'rejected', code: 'overloaded', waitMs: 10 }
    }
    if (request.kind === 'get') {
      return { ...reply, body: encodeRead(this.records.get(hex(request.body)), this.now) }
    }
    const writer = new ByteWriter()
    RESULT.write(writer, this.#apply(decodeCommand(request.body).operation))
    return { ...reply, body: writer.finish() }
  }

  #view(): Uint8Array {
    const members = [{ replica: 1, node: NODE, voter: true }]
    const record = { addresses: [], http: '', zone: '', state: 'up' } as const
    const map = {
      clusterId: ID,
      epoch: 1,
      clusterVersion: this.hello.version,
      settings: { ...SETTINGS, partitions: 1, replicas: 1 },
      nodes: [{ id: NODE, storeId: ID, ...record }],
      placements: [0, 1].map((group) => ({ group, members })),
      firstReplicas: 0,
      nextReplica: 2
    } as const
    return encodeClusterView({
      map,
      leaders: [NODE, NODE],
      ...NOTHING_KNOWN
    })
  }

  #apply(operation: Operation): Result {
    if (!isDataOperation(operation)) return { type: 'refused', reason: 'no key' }
    const key = hex(operation.key)
    const stored = this.records.get(key)
    const { ifRevision } = operation
    if (ifRevision !== undefined && ifRevision !== (stored?.revision ?? 0)) {
      return { type: 'conflict', revision: stored?.revision ?? 0 }
    }
    const revision = ++this.#counter
    switch (operation.type) {
      case 'put':
      case 'touch': {
        if (operation.type === 'touch' && stored === undefined) return { type: 'absent' }
        const { ttlMs } = operation
        const value = operation.type === 'put' ? operation.value.slice() : stored?.value
        const expiry = ttlMs === undefined ? {} : { expiresAt: this.now + ttlMs }
        this.records.set(key, { value: value as Uint8Array, revision, ...expiry })
        return { type: 'written', revision }
      }
      case 'delete':
        return this.records.delete(key) ? { type: 'deleted', revision } : { type: 'absent' }
      case 'increment': {
        const text = stored === undefined ? '0' : new TextDecoder().decode(stored.value)
        if (!/^-?\d+$/.test(text)) return { type: 'not-a-number' }
        const value = Number(text) + operation.by
        this.records.set(key, { value: utf8(String(value)), revision })
        return { type: 'counted', value, revision }
      }
      default:
        return { type: 'refused', reason: 'no key' }
    }
  }
}
