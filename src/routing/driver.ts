import { Turns } from '../operations/key-queues.ts'
import { unreachable } from '../platform/assert.ts'
import type { Cancel, Clock, Timers } from '../platform/clock.ts'
import type { Random } from '../platform/random.ts'
import { Malformed } from '../protocol/bytes.ts'
import type { ClusterView } from '../protocol/cluster-map.ts'
import { type Failure, failure } from '../protocol/errors.ts'
import { isOlderVersion, RELAYS_SINCE, requestSince } from '../protocol/formats.ts'
import { decodeFrame, FRAME } from '../protocol/frame.ts'
import {
  CLIENT_HELLO,
  decodeHello,
  encodeHello,
  type Hello,
  isPeerCompatible,
  PROTOCOL_VERSION
} from '../protocol/handshake.ts'
import type { GroupId, NodeId } from '../protocol/ids.ts'
import {
  decodeReply,
  encodeCancel,
  encodeRelay,
  encodeRequest,
  type Reply,
  type Request
} from '../protocol/request.ts'
import { DIAL_FAILURES } from '../transport/errors.ts'
import type { Link, PeerId, Transport } from '../transport/transport.ts'
import { ClientMachine } from './request-router.ts'
import type {
  CallOperation,
  CallOutcome,
  ClientEffect,
  ClientInput,
  ClientOptions,
  RequestOptions
} from './types.ts'

/** What calls still in flight may take after `close` before they are given up. */
const GRACE_MS = 5_000
/** A node that owes answers and says nothing for so long is called anew: its link may be dead. */
const SILENCE_MS = 3_000

/** By then every dial to a node that others reach has had its time. */
const OUT_OF_REACH_MS = 3_500

export interface RouterOptions extends ClientOptions {
  /**
   * Called once at most: requests for some nodes go through others, because these addresses cannot
   * be dialled; each comes with the reason.
   */
  readonly onOutOfReach?: (addresses: readonly string[]) => void
  /** Not started yet; `close` stops it. */
  readonly transport: Transport
  readonly timers: Timers
  readonly clock: Clock
}

/**
 * A client machine with its hands: a transport, a clock and timers. Synchronous; the real client,
 * the one inside a node and the simulated ones differ only in what is passed here.
 */
export class RequestRouter {
  readonly #machine: ClientMachine
  readonly #transport: Transport
  readonly timers: Timers
  readonly clock: Clock
  /** For those who make calls through it. */
  readonly random: Random
  /** Of all transactions through it. */
  readonly turns = new Turns()
  readonly #done = new Map<number, (outcome: CallOutcome) => void>()
  /** The newest formats that each linked node can read, up to those of this program. */
  readonly #linked = new Map<PeerId, number>()
  /** Since when a node owes us something, if it said nothing since. */
  readonly #owing = new Map<PeerId, number>()
  #effects: ClientEffect[] = []
  #acting = false
  #lastCall = 0
  #stopAlarm: Cancel = () => {}
  readonly #onOutOfReach: ((addresses: readonly string[]) => void) | undefined
  /** Undefined: no request has gone through another node yet. */
  #stopReport: Cancel | undefined
  #onReady: (() => void) | undefined
  #onRejected: (failed: Failure) => void = () => {}
  #waits = true
  #phase: 'open' | 'draining' | 'stopping' | 'closed' = 'open'
  readonly #onClosed: (() => void)[] = []

  constructor(options: RouterOptions) {
    this.#machine = new ClientMachine(options)
    this.#onOutOfReach = options.onOutOfReach
    this.#transport = options.transport
    this.timers = options.timers
    this.clock = options.clock
    this.random = options.random.fork('calls')
  }

  /** What the client knows of the cluster; undefined until the first map came. */
  get view(): ClusterView | undefined {
    return this.#machine.view
  }

  /** For messages: what stands between this client and its cluster; may be empty. */
  get connectionProblem(): string {
    return this.#machine.problem
  }

  /** Calls without an answer. */
  get inFlight(): number {
    return this.#done.size
  }

  /** For a request that goes out on the same links beside its own. */
  newRequestId(): number {
    return this.#machine.newRequestId()
  }

  /**
   * Begins to look for the cluster; `onReady` once its map is known, unless `onRejected` tells
   * before that no node will serve this client; or, unless it `waits`, that none is there yet.
   * Requires: called once.
   */
  start(
    onReady: () => void,
    onRejected: (failed: Failure) => void = () => {},
    { waits }: { readonly waits: boolean } = { waits: true }
  ): void {
    this.#onReady = onReady
    this.#onRejected = onRejected
    this.#waits = waits
    this.#transport.start({
      hello: () => encodeHello({ ...CLIENT_HELLO, clusterId: this.view?.map.clusterId ?? '' }),
      up: (link) => this.#up(link),
      frame: (peer, frame) => this.#frame(peer, frame),
      down: (peer) => {
        this.#owing.delete(peer)
        if (this.#linked.delete(peer)) this.#step({ type: 'link-down', node: peer })
      },
      dialFailed: (address, why) => {
        const reason = DIAL_FAILURES[why]
        this.#step({ type: 'dial-failed', address, reason, failure: why })
      }
    })
    this.#act(this.#machine.start(this.clock.monotonic()))
  }

  /** Whether some node refuses calls just now. */
  get isShedding(): boolean {
    return this.#machine.isShedding(this.clock.monotonic())
  }

  /** See ClientMachine.shedMs. */
  shedMs(kind: CallOperation['kind'], key: Uint8Array): number {
    return this.#machine.shedMs(kind, key, this.clock.monotonic())
  }

  /**
   * `done` is called once, possibly before this returns. The result gives the call up: `done` then
   * hears what is certain about it. Keys and values must not change until `done`.
   */
  call(
    operation: CallOperation,
    options: RequestOptions,
    done: (outcome: CallOutcome) => void
  ): Cancel {
    if (this.#phase !== 'open') {
      done({ ok: false, failure: failure('closed', 'this client was closed; open another one') })
      return () => {}
    }
    const call = ++this.#lastCall
    this.#done.set(call, done)
    this.#step({ type: 'call', call, operation, ...options })
    return () => this.#step({ type: 'cancel', call })
  }

  /** For a client inside a node: what the node learned of the cluster. */
  updateView(view: ClusterView): void {
    this.#step({ type: 'view', view })
  }

  /** Likewise: since now `node` leads `group`. */
  setLeader(group: GroupId, node: NodeId): void {
    this.#step({ type: 'leader', group, node })
  }

  /**
   * Refuses new calls, waits for those in flight, gives up what is left after `graceMs`, and stops
   * the transport; then `done`. May be called again.
   */
  close(done: () => void, graceMs = GRACE_MS): void {
    if (this.#phase === 'closed') {
      done()
      return
    }
    this.#onClosed.push(done)
    if (this.#phase !== 'open') return
    this.#phase = 'draining'
    this.#onReady = undefined
    const cancel = this.timers.after(graceMs, () => this.#giveUp())
    this.#onClosed.push(cancel)
    this.#stopWhenDrained()
  }

  #giveUp(): void {
    for (const call of [...this.#done.keys()]) this.#step({ type: 'cancel', call })
  }

  #stopWhenDrained(): void {
    if (this.#phase !== 'draining' || this.#done.size > 0) return
    this.#phase = 'stopping'
    this.#stopAlarm()
    this.#stopReport?.()
    this.#transport.stop(() => {
      this.#phase = 'closed'
      for (const done of this.#onClosed.splice(0)) done()
    })
  }

  #step(input: ClientInput): void {
    if (this.#phase === 'stopping' || this.#phase === 'closed') return
    this.#act(this.#machine.step(input, this.clock.monotonic()))
  }

  /** In order, also when `done` makes the next call: an older alarm never replaces a newer. */
  #act(effects: readonly ClientEffect[]): void {
    for (const effect of effects) this.#effects.push(effect)
    if (this.#acting) return
    this.#acting = true
    let next = 0
    try {
      while (next < this.#effects.length) this.#perform(this.#effects[next++] as ClientEffect)
    } finally {
      this.#effects = this.#effects.slice(next)
      this.#acting = false
      // Somebody who was answered threw: that is no affair of the others.
      if (this.#effects.length > 0) this.timers.soon(() => this.#act([]))
    }
    if (this.#onReady !== undefined && this.view !== undefined) {
      const onReady = this.#onReady
      this.#onReady = undefined
      onReady()
    } else if (this.#onReady !== undefined) {
      const rejection = this.#machine.rejection(this.clock.monotonic())
      const failed = rejection ?? (this.#waits ? undefined : this.#machine.absence)
      if (failed !== undefined) {
        this.#onReady = undefined
        this.#onRejected(failed)
      }
    }
    this.#stopWhenDrained()
  }

  #perform(effect: ClientEffect): void {
    switch (effect.type) {
      case 'send':
        this.#send(effect)
        return
      case 'cancel':
        this.#transport.send(effect.link, encodeCancel(effect.id))
        return
      case 'complete': {
        const done = this.#done.get(effect.call)
        this.#done.delete(effect.call)
        done?.(effect.outcome)
        return
      }
      case 'dial':
        this.#transport.dial(effect.address)
        return
      case 'wake-at':
        this.#stopAlarm()
        this.#stopAlarm = this.timers.after(Math.max(0, effect.at - this.clock.monotonic()), () =>
          this.#wake()
        )
        return
      default:
        unreachable(effect)
    }
  }

  #wake(): void {
    const silentSince = this.clock.monotonic() - SILENCE_MS
    for (const [peer, since] of this.#owing) {
      if (since < silentSince) this.#transport.close(peer, 'silent')
    }
    this.#step({ type: 'wake' })
  }

  #send({ node, link, request }: ClientEffect & { readonly type: 'send' }): void {
    const rejection = this.#refusalFor(link, request)
    if (rejection !== undefined) {
      this.#step({ type: 'reply', node: link, reply: rejection })
      return
    }
    const isDirect = node === link
    if (!isDirect) this.#stopReport ??= this.#reportOutOfReach()
    const parts = isDirect ? encodeRequest(request) : encodeRelay(node, request)
    if (this.#transport.send(link, parts)) {
      // What waits for others, or for another node, may rightly have no answer for long.
      const owes = isDirect && request.kind !== 'await-grant'
      if (owes && !this.#owing.has(link)) this.#owing.set(link, this.clock.monotonic())
      return
    }
    this.#step({ type: 'unsent', node: link, request: request.id })
  }

  /** An older node would close the link at a format that it does not know. */
  #refusalFor(node: PeerId, request: Request): Reply | undefined {
    const version = this.#linked.get(node) ?? PROTOCOL_VERSION
    const since = isOlderVersion(version) ? requestSince(request) : 1
    if (since <= version) return undefined
    const message =
      `node ${node} runs version ${version} and cannot do this, which version ${since} brought: ` +
      'update all nodes, then run "keymesh cluster upgrade"'
    const empty = { applied: 0, leader: '', epoch: 0, waitMs: 0, body: new Uint8Array(0) }
    return { id: request.id, outcome: 'rejected', code: 'too_few_nodes', message, ...empty }
  }

  #reportOutOfReach(): Cancel {
    return this.timers.after(OUT_OF_REACH_MS, () => {
      const { outOfReach } = this.#machine
      // The link was only late.
      if (outOfReach.length > 0) this.#onOutOfReach?.(outOfReach)
      else this.#stopReport = undefined
    })
  }

  #up(link: Link): void {
    if (link.role !== 'node') return
    const hello = this.#readHello(link)
    if (typeof hello === 'string') {
      this.#transport.close(link.peer, hello)
      if (link.address !== undefined) this.#rejected(link.address, hello)
      return
    }
    this.#linked.set(link.peer, hello.version)
    this.#step({ type: 'link-up', node: link.peer, relays: hello.version >= RELAYS_SINCE })
  }

  /** The dial brought a link that is of no use. */
  #rejected(address: string, reason: string): void {
    const isForeign = reason === 'wrong_cluster'
    const failure = isForeign ? 'wrong-cluster' : 'incompatible'
    const text = isForeign ? 'a node of another cluster' : reason
    this.#step({ type: 'dial-failed', address, reason: text, failure })
  }

  /** Or why there can be no link. */
  #readHello(link: Link): Hello | string {
    try {
      const hello = decodeHello(link.hello)
      const { version, clusterId } = hello
      if (!isPeerCompatible(version)) return 'protocol version'
      const own = this.view?.map.clusterId
      const foreign = own !== undefined && clusterId !== '' && clusterId !== own
      return foreign ? 'wrong_cluster' : hello
    } catch (error) {
      if (error instanceof Malformed) return `malformed hello: ${error.message}`
      throw error
    }
  }

  #frame(peer: PeerId, bytes: Uint8Array): void {
    if (!this.#linked.has(peer)) return
    this.#owing.delete(peer)
    let reply: Reply
    try {
      const { kind, head, body } = decodeFrame(bytes)
      // Kinds that a later version tells its clients on its own account.
      if (kind !== FRAME.reply) return
      reply = decodeReply(head, body)
    } catch (error) {
      if (!(error instanceof Malformed)) throw error
      this.#transport.close(peer, `malformed frame: ${error.message}`)
      return
    }
    this.#step({ type: 'reply', node: peer, reply })
    // It had no cluster when the link came up. The next dial tells which it has now.
    if (reply.code === 'wrong_cluster') this.#transport.close(peer, reply.code)
  }
}
