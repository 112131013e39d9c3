import { assert } from '../../../src/base/platform/assert.ts'
import { type Random, seededRandom } from '../../../src/base/platform/random.ts'
import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import type { ReplicaId } from '../../../src/base/protocol/ids.ts'
import { decodeConfiguration, encodeConfiguration } from '../../../src/core/raft/codec.ts'
import { Raft } from '../../../src/core/raft/raft.ts'
import type {
  Configuration,
  Entry,
  EntryKind,
  HardState,
  Index,
  Loss,
  Message,
  RaftOptions,
  Ready,
  SnapshotMetadata,
  Term
} from '../../../src/core/raft/types.ts'
import { LogImage } from './disk.ts'
import { LIMITS } from './limits.ts'

/** A trivial state machine: the applied commands and the last applied entry. */
export interface State {
  readonly snapshot: SnapshotMetadata
  readonly items: readonly string[]
}

export type Packet =
  | { readonly type: 'message'; readonly message: Message }
  | {
      readonly type: 'snapshot'
      readonly from: ReplicaId
      readonly to: ReplicaId
      readonly term: Term
      readonly state: State
    }

/** A write that is not durable yet. */
type Batch =
  | { readonly type: 'ready'; readonly ready: Ready; readonly persists: boolean }
  | { readonly type: 'compact'; readonly snapshot: SnapshotMetadata }

export interface Observer {
  onSubmit(node: Node, entries: readonly Entry[]): void
  onPersist(node: Node, hardState: HardState): void
  onApply(node: Node, entry: Entry): void
  onSend(message: Message): void
  onStep(node: Node): void
}

/** A replica with its driver and an asynchronous disk. */
export class Node {
  readonly id: ReplicaId
  readonly durableLog: LogImage
  writtenLog: LogImage
  durableState: State
  state: State
  batches: Batch[] = []
  raft: Raft
  alive = true
  /** The replica starts with it. */
  loss: Loss | undefined

  constructor(id: ReplicaId, hardState: HardState, snapshot: SnapshotMetadata, open: OpenRaft) {
    this.id = id
    this.durableLog = new LogImage(hardState, snapshot)
    this.writtenLog = this.durableLog.copy()
    this.durableState = { snapshot, items: [] }
    this.state = this.durableState
    this.raft = open(this)
  }
}

type OpenRaft = (node: Node) => Raft

export interface GroupOptions {
  readonly seed: string
  readonly replicas: number
  readonly raft?: Partial<RaftOptions>
  readonly observer?: Observer
  /** Batches are durable as soon as they are written. */
  readonly syncAtOnce: boolean
}

/** A Raft group in memory. The test controls every delivery and every disk sync. */
export class Group {
  readonly nodes = new Map<ReplicaId, Node>()
  readonly random: Random
  /** Sent and not delivered, oldest first. */
  network: Packet[] = []
  readonly #options: GroupOptions
  #incarnations = 0
  #latest: ReplicaId = 0

  constructor(options: GroupOptions) {
    this.#options = options
    this.random = seededRandom(options.seed)
    const members = Array.from({ length: options.replicas }, (_, i) => ({
      replica: i + 1,
      node: `node${i + 1}`,
      voter: true
    }))
    const snapshot: SnapshotMetadata = { index: 1, term: 1, configuration: { members } }
    for (const { replica } of members) this.#add(replica, { term: 1, vote: 0 }, snapshot)
  }

  /** Creates an empty replica that can be added to the group. */
  join(): ReplicaId {
    const id = ++this.#latest
    this.#add(id, { term: 0, vote: 0 }, { index: 0, term: 0, configuration: { members: [] } })
    return id
  }

  /** Deletes the replica. Its id is never reused. */
  leave(id: ReplicaId): void {
    this.nodes.delete(id)
  }

  #add(id: ReplicaId, hardState: HardState, snapshot: SnapshotMetadata): void {
    this.#latest = id
    this.nodes.set(id, new Node(id, hardState, snapshot, (node) => this.#open(node)))
  }

  node(id: ReplicaId): Node {
    const node = this.nodes.get(id)
    assert(node !== undefined, `no replica ${id}`)
    return node
  }

  leader(): Node | undefined {
    let found: Node | undefined
    for (const node of this.nodes.values()) {
      const { role, term } = node.raft.status
      if (!node.alive || role !== 'leader') continue
      if (found === undefined || term > found.raft.status.term) found = node
    }
    return found
  }

  step(id: ReplicaId, input: Parameters<Raft['step']>[0]): void {
    const node = this.nodes.get(id)
    if (node?.alive !== true) return
    node.raft.step(input)
    this.drain(node)
  }

  propose(id: ReplicaId, text: string): boolean {
    return this.#propose(id, utf8(text), 'command')
  }

  /** Proposes a configuration. */
  change(id: ReplicaId, configuration: Configuration): boolean {
    return this.#propose(id, encodeConfiguration(configuration), 'configuration')
  }

  #propose(id: ReplicaId, data: Uint8Array, kind: EntryKind): boolean {
    const node = this.node(id)
    if (!node.alive) return false
    const proposed = node.raft.propose(data, kind)
    this.drain(node)
    return proposed.accepted
  }

  /** Delivers the packet at index `at`. */
  deliver(at: number): void {
    const [packet] = this.network.splice(at, 1)
    if (packet === undefined) return
    if (packet.type === 'message') {
      const { message } = packet
      this.step(message.to, { type: 'receive', message })
    } else this.#install(packet)
  }

  drop(at: number): void {
    const [packet] = this.network.splice(at, 1)
    if (packet?.type === 'snapshot') this.#reportSnapshot(packet, false)
  }

  /** Makes the oldest batch durable. */
  sync(node: Node): boolean {
    const batch = node.batches.shift()
    if (batch === undefined) return false
    this.#makeDurable(node, batch)
    if (batch.type === 'compact') return true
    const { entries, hardState, reset, messagesAfterPersist } = batch.ready
    for (const message of messagesAfterPersist) this.#send(message)
    if (batch.persists) {
      const last = entries[entries.length - 1] ?? reset
      const index = last?.index ?? 0
      node.raft.step({ type: 'persisted', hardState, index, term: last?.term ?? 0 })
      this.drain(node)
    }
    return true
  }

  /** Simulates a power failure in which only the first `retained` pending batches survive. */
  crash(id: ReplicaId, retained: number): void {
    const node = this.node(id)
    for (const batch of node.batches.slice(0, retained)) this.#makeDurable(node, batch)
    node.batches = []
    node.alive = false
  }

  restart(id: ReplicaId): void {
    const node = this.node(id)
    assert(!node.alive, `replica ${id} is running`)
    node.state = node.durableState
    const { snapshot } = node.state
    // A snapshot was installed, but the crash lost the log reset. Redo it, as a real node does.
    if (node.durableLog.last < snapshot.index || conflicts(node.durableLog, snapshot)) {
      node.durableLog.write({ reset: snapshot, entries: [], hardState: undefined })
    }
    node.writtenLog = node.durableLog.copy()
    node.raft = this.#open(node)
    node.alive = true
    this.drain(node)
  }

  /** Makes the state durable and compacts all but the last `retained` applied entries. */
  flush(id: ReplicaId, retained = 0): void {
    const node = this.node(id)
    node.durableState = node.state
    const snapshot = node.raft.snapshotMetadataAt(node.state.snapshot.index - retained)
    if (snapshot === undefined || snapshot.index < node.raft.status.firstIndex) return
    node.raft.step({ type: 'compact', snapshot })
    node.writtenLog.compact(snapshot)
    node.batches.push({ type: 'compact', snapshot })
    this.drain(node)
  }

  /** Handles Ready values until there are none left. */
  drain(node: Node): void {
    this.#options.observer?.onStep(node)
    for (let ready = node.raft.ready(); ready !== undefined; ready = node.raft.ready()) {
      this.#handleReady(node, ready)
    }
    this.#options.observer?.onStep(node)
    if (this.#options.syncAtOnce) while (this.sync(node));
  }

  #handleReady(node: Node, ready: Ready): void {
    node.writtenLog.write(ready)
    this.#options.observer?.onSubmit(node, ready.entries)
    for (const message of ready.messages) this.#send(message)
    const { reset, entries, hardState } = ready
    const persists = reset !== undefined || entries.length > 0 || hardState !== undefined
    if (persists || ready.messagesAfterPersist.length > 0) {
      node.batches.push({ type: 'ready', ready, persists })
    }
    for (const entry of ready.committed) this.#apply(node, entry)
    for (const to of ready.snapshotsNeeded) {
      const { term } = node.raft.status
      this.network.push({ type: 'snapshot', from: node.id, to, term, state: node.state })
    }
  }

  #apply(node: Node, entry: Entry): void {
    const { index, term, kind, data } = entry
    assert(index === node.state.snapshot.index + 1, `${node.id} applies ${index} out of order`)
    const text = kind === 'command' ? (utf8Text(data) ?? '?') : kind
    const isChange = kind === 'configuration'
    const configuration = isChange ? decodeConfiguration(data) : node.state.snapshot.configuration
    const snapshot = { index, term, configuration }
    const items = kind === 'command' ? [...node.state.items, text] : node.state.items
    node.state = { snapshot, items }
    this.#options.observer?.onApply(node, entry)
  }

  #install(packet: Extract<Packet, { type: 'snapshot' }>): void {
    const { from, to, term, state } = packet
    const node = this.nodes.get(to)
    if (node?.alive === true && state.snapshot.index > node.state.snapshot.index) {
      node.durableState = state
      node.state = state
      this.step(to, { type: 'snapshot-received', from, term, snapshot: state.snapshot })
    }
    this.#reportSnapshot(packet, node?.alive === true)
  }

  #reportSnapshot({ from, to, state }: Extract<Packet, { type: 'snapshot' }>, ok: boolean): void {
    this.step(from, { type: 'snapshot-sent', to, ok, index: state.snapshot.index })
  }

  #makeDurable(node: Node, batch: Batch): void {
    if (batch.type === 'compact') {
      node.durableLog.compact(batch.snapshot)
      return
    }
    const { ready } = batch
    node.durableLog.write(ready)
    if (ready.hardState !== undefined) this.#options.observer?.onPersist(node, ready.hardState)
  }

  #send(message: Message): void {
    this.#options.observer?.onSend(message)
    this.network.push({ type: 'message', message })
  }

  #open(node: Node): Raft {
    this.#incarnations++
    const random = this.random.fork(`raft-${node.id}-${this.#incarnations}`)
    const options = { ...LIMITS, ...this.#options.raft, group: 1, self: node.id, random }
    const stable = {
      entries: (from: Index, to: Index, bytesMax: number) =>
        node.writtenLog.entries(from, to, bytesMax)
    }
    const start = node.durableLog.start(node.durableState.snapshot.index, stable)
    return new Raft(options, { ...start, loss: node.loss })
  }
}

function conflicts(log: LogImage, snapshot: SnapshotMetadata): boolean {
  return log.snapshot.index <= snapshot.index && log.term(snapshot.index) !== snapshot.term
}
