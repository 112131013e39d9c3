import { assert } from '../platform/assert.ts'
import { sometimes } from '../platform/code-probe.ts'
import { Malformed } from '../protocol/bytes.ts'
import {
  type ClusterMap,
  type ClusterView,
  decodeClusterView,
  decodeNodeRecord,
  encodeClusterView
} from '../protocol/cluster-map.ts'
import { encodeProspect, isOperatorChange } from '../protocol/cluster-operation.ts'
import { decodeCommand, isOfNodes, operationTypeOf } from '../protocol/command.ts'
import { bodyFor, frameSince, isBehind, RELAYS_SINCE, requestSince } from '../protocol/formats.ts'
import { decodeFrame, FRAME, type Frame } from '../protocol/frame.ts'
import { encodeHello, type Hello } from '../protocol/handshake.ts'
import { type ClusterId, type NodeId, SYSTEM_GROUP } from '../protocol/ids.ts'
import { FRAME_HEAD_BYTES_MAX } from '../protocol/limits.ts'
import { asBytes, asTuple } from '../protocol/msgpack.ts'
import {
  type DigestClaim,
  decodeConfirm,
  decodeConfirmReply,
  decodeDigests,
  decodeFreshness,
  decodeFreshnessReply,
  decodeRefused,
  decodeSnapshotChunk,
  decodeSnapshotReply,
  decodeStatus,
  encodeConfirmReply,
  encodeDigests,
  encodeMapPush,
  encodeRefused,
  encodeStatus
} from '../protocol/node-messages.ts'
import {
  decodeCancel,
  decodeRelay,
  decodeRequest,
  encodeReply,
  type Reply,
  type Request
} from '../protocol/request.ts'
import { decodeGroupMessages } from '../raft/codec.ts'
import type { Entry } from '../raft/types.ts'
import { type Answered, rejected } from '../replication/commands.ts'
import { checkEntry } from '../state/log-entry.ts'
import type { Channel, DialFailure, Link, PeerId, Transport } from '../transport/transport.ts'
import { LOST_MEMBER_ADDRESS, type Refusal, readHello, type Self } from './cluster/membership.ts'
import { UnusableData } from './data/identity.ts'
import { SentBackClients } from './forwarding.ts'
import type { NodeMachine } from './node.ts'

/** Statuses come every second: a link on which nothing came for so long leads nowhere any more. */
const SILENCE_MS_MAX = 5_000

/** Long enough for a reason to be read; it is looked at once a second. */
const REFUSED_MS = 500

/** What fits a frame's head with room to spare. */
const CLAIMS_PER_FRAME = 1_000

/** Whose requests they are that node `peer` sends on. */
const clientsOf = (peer: NodeId): PeerId => `${peer}/clients`

/** Sorts what links bring to the parts it is for, and says of this node what others must know. */
export class Frames {
  readonly #node: NodeMachine
  readonly #transport: Transport
  readonly #bootNonce: number
  #toldAt = 0
  readonly #once = new OncePerLink()
  readonly #sentBack = new SentBackClients()
  readonly #heardAt = new Map<PeerId, number>()
  /** Peers that know that we will not have their links, which still stand; since when. */
  readonly #turnedAway = new Map<PeerId, { readonly at: number; readonly clusterId: ClusterId }>()
  /** Who went by an older map than this node when it last told. */
  readonly #behind = new Set<PeerId>()

  constructor(node: NodeMachine, transport: Transport, bootNonce: number) {
    this.#node = node
    this.#transport = transport
    this.#bootNonce = bootNonce
  }

  ownHello(self: Self): Hello {
    const { membership } = this.#node
    const { clusterId, nodeId, storeId, bootCount } = membership.identity
    return {
      version: membership.version,
      client: false,
      clusterId,
      nodeId,
      storeId,
      bootCount,
      bootNonce: this.#bootNonce,
      durableSequence: this.#node.keeping.log.durableSequence,
      epoch: this.#epoch,
      bootstrap: membership.wantsToForm,
      expect: membership.expects,
      ...self
    }
  }

  /**
   * `theirs` is the hello that this one answers. Clients talk only to nodes of a version next to
   * their own: a node has that of each client.
   */
  hello(self: Self, theirs: Uint8Array | undefined): Uint8Array {
    const own = this.ownHello(self)
    const peer = theirs === undefined ? undefined : readHello(theirs)
    if (peer?.client !== true) return encodeHello(own)
    return encodeHello({ ...own, version: Math.min(own.version, peer.version) })
  }

  up(link: Link, hello: Hello): void {
    const { mesh, formation, inside } = this.#node
    this.#turnedAway.delete(link.peer)
    this.#once.open(link.peer)
    this.#node.versions.up(link.peer, hello.version)
    this.#node.links.up(link)
    if (link.role === 'client') return
    this.#heardAt.set(link.peer, this.#node.host.clock.monotonic())
    mesh.up(link)
    mesh.want({ node: link.peer, addresses: hello.addresses })
    formation.linksChanged(link.peer)
    inside.up(link)
    if (hello.epoch < this.#epoch) this.#sendMap(link.peer, hello)
    this.#sendStatus(link.peer)
  }

  /**
   * Tells a peer why we will not have its link. That of a node ends a little later: what it says
   * meanwhile would meet a closed one, and the reset could overtake the reason. A client takes no
   * reason, and asks elsewhere as soon as the link is gone.
   */
  refuse({ peer, role }: Link, { reason, bootNonce, clusterId }: Refusal): void {
    this.#node.links.refuse(peer, reason)
    this.#transport.send(peer, encodeRefused(reason, bootNonce))
    if (role === 'client') this.#transport.close(peer, reason)
    else this.#turnedAway.set(peer, { at: this.#node.host.clock.monotonic(), clusterId })
  }

  down(peer: PeerId, reason: string): void {
    const { mesh, membership, formation, inside, leaders, door } = this.#node
    const wasLinked = mesh.link(peer) !== undefined
    membership.gone(peer)
    this.#turnedAway.delete(peer)
    this.#once.close(peer)
    this.#node.versions.down(peer)
    door.gone(peer)
    door.gone(clientsOf(peer))
    this.#node.relays.gone(peer)
    this.#sentBack.gone(peer)
    this.#node.links.down(peer, reason, wasLinked)
    if (!wasLinked) return
    // Of nodes alone: clients come and go all the time, also those of a cluster that was here
    // before.
    formation.linksChanged(peer)
    this.#heardAt.delete(peer)
    this.#behind.delete(peer)
    leaders.forget(peer)
    this.#node.movements.forget(peer)
    mesh.down(peer, this.#node.host.clock.monotonic())
    inside.down(peer, reason)
  }

  dialFailed(address: string, failure: DialFailure): void {
    this.#node.links.dialFailed(address, failure)
    this.#node.mesh.dialFailed(address, failure, this.#node.host.clock.monotonic())
  }

  answered(address: string, peer: PeerId): void {
    this.#node.mesh.answered(address, peer, this.#node.host.clock.monotonic())
  }

  /** Hostile or garbled input ends the link it came by, never the process. */
  frame(peer: PeerId, bytes: Uint8Array, channel: Channel): void {
    const turnedAway = this.#turnedAway.get(peer)
    try {
      const frame = decodeFrame(bytes)
      if (isBehind(this.#node.versions.own)) this.#mustKnow(frameSince(frame.kind))
      if (turnedAway !== undefined) this.#lastWord(turnedAway.clusterId, frame)
      else if (frame.kind === FRAME.request) this.#request(peer, frame)
      else if (frame.kind === FRAME.cancel) this.#cancel(peer, frame)
      else if (frame.kind === FRAME.relay) this.#relay(peer, frame)
      else if (this.#node.mesh.link(peer) === undefined) throw new Malformed('not for clients')
      else {
        this.#heardAt.set(peer, this.#node.host.clock.monotonic())
        this.#fromNode(peer, frame, bytes, channel)
      }
    } catch (error) {
      if (!(error instanceof Malformed)) throw error
      this.#transport.close(peer, `malformed frame: ${error.message}`)
    }
  }

  /** Two nodes of different clusters refuse each other: all that counts is why the other does. */
  #lastWord(clusterId: ClusterId, { kind, head }: Frame): void {
    if (kind !== FRAME.refused) return
    const { reason, nonce } = decodeRefused(head)
    if (reason !== LOST_MEMBER_ADDRESS || nonce !== this.#bootNonce) return
    this.#node.maps.endIfDuplicateOf(clusterId)
  }

  /** A request, or the end of one, from the gateway of this very node. */
  fromInside(bytes: Uint8Array): void {
    const { door, inside } = this.#node
    const frame = decodeFrame(bytes)
    if (frame.kind === FRAME.cancel) this.#cancel(inside.self, frame)
    if (frame.kind !== FRAME.request) return
    const request = decodeRequest(frame.head, frame.body)
    door.enter(inside.self, request, (answer) => {
      inside.reply(this.#reply(inside.self, request, answer))
    })
  }

  /** Tells all nodes how we are, and gives up links to those that have long said nothing. */
  tellStatus(): void {
    const now = this.#node.host.clock.monotonic()
    // After a pause of our own, what they said meanwhile still waits to be read.
    if (now - this.#toldAt > SILENCE_MS_MAX / 2) {
      sometimes('node: wakes from a long pause')
      for (const peer of this.#heardAt.keys()) this.#heardAt.set(peer, now)
    }
    this.#toldAt = now
    this.#node.movements.hear(this.#transport.self, this.#node.stewardship.told)
    for (const [peer, { at }] of this.#turnedAway) {
      if (now - at > REFUSED_MS) this.#transport.close(peer, 'refused')
    }
    const silentSince = now - SILENCE_MS_MAX
    for (const { peer } of this.#node.mesh.links()) {
      if ((this.#heardAt.get(peer) ?? 0) < silentSince) {
        sometimes('node: closes a link that leads nowhere')
        this.#transport.close(peer, 'silent')
      } else this.#sendStatus(peer)
    }
  }

  tellDigests(claims: readonly DigestClaim[]): void {
    for (let from = 0; from < claims.length; from += CLAIMS_PER_FRAME) {
      const parts = encodeDigests(claims.slice(from, from + CLAIMS_PER_FRAME))
      for (const { peer } of this.#node.mesh.links()) this.#transport.send(peer, parts)
    }
  }

  /** To everybody linked: the map changed. */
  tellMap(): void {
    const { mesh, membership } = this.#node
    const push = this.#mapPush()
    for (const { peer } of mesh.links()) {
      const hello = membership.hello(peer)
      if (hello !== undefined) this.#sendMap(peer, hello, push)
    }
  }

  #request(peer: PeerId, { head, body }: Frame): void {
    const request = decodeRequest(head, body)
    if (isBehind(this.#node.versions.own)) this.#mustKnow(requestSince(request))
    if (!this.#once.admit(peer, request.id)) {
      sometimes('node: a request comes twice by one link')
      return
    }
    if (!this.#mayAsk(peer, request)) {
      const refusal = rejected('forbidden', 'only nodes may ask for that')
      this.#transport.send(peer, this.#reply(peer, request, refusal))
      return
    }
    this.#node.door.enter(peer, request, (answer) => this.#answer(peer, request, answer))
  }

  #answer(peer: PeerId, request: Request, answer: Answered): void {
    if (answer.code === 'not_leader' && this.#isOutOfReach(peer, request, answer)) {
      sometimes('node: an old client cannot reach the leader')
      this.#sendOn(peer, answer.leader, request)
    } else this.#transport.send(peer, this.#reply(peer, request, answer))
  }

  /** Whether `peer` is a client that cannot reach the leader, and cannot say so. */
  #isOutOfReach(peer: PeerId, { group }: Request, { leader }: Answered): boolean {
    const { mesh, host, versions } = this.#node
    if ((versions.of(peer) ?? RELAYS_SINCE) >= RELAYS_SINCE) return false
    if (mesh.link(peer) !== undefined || mesh.link(leader) === undefined) return false
    return this.#sentBack.isAway(peer, leader, group, host.clock.monotonic())
  }

  /** A request that is for another node; from a node, one of its clients that is for this one. */
  #relay(peer: PeerId, { head, body }: Frame): void {
    const { node, request } = decodeRelay(head, body)
    if (!this.#once.admit(peer, request.id)) return
    const isFromNode = this.#node.mesh.link(peer) !== undefined
    const from = isFromNode ? clientsOf(peer) : peer
    const respond = (answer: Answered): void => {
      this.#transport.send(peer, this.#reply(peer, request, answer))
    }
    if (!this.#mayAsk(from, request)) respond(rejected('forbidden', 'only nodes may ask for that'))
    else if (node === this.#transport.self) this.#node.door.enter(from, request, respond)
    else if (isFromNode) respond(rejected('closed', 'a request is sent on once'))
    else if (request.kind === 'mutate' && isOfNodes(operationTypeOf(request.body))) {
      respond(rejected('invalid_argument', 'only nodes ask for that'))
    } else this.#sendOn(peer, node, request)
  }

  #sendOn(from: PeerId, node: NodeId, request: Request): void {
    const respond = (answer: Answered | Omit<Reply, 'id'>): void => {
      this.#transport.send(from, this.#reply(from, request, answer))
    }
    this.#node.relays.send({ from, node, request, respond })
  }

  /** One that simulates an older program refuses what that cannot read. */
  #mustKnow(since: number): void {
    const { own } = this.#node.versions
    if (since > own) throw new Malformed(`a format of version ${since}, and this is ${own}`)
  }

  #cancel(peer: PeerId, { head, body }: Frame): void {
    const id = decodeCancel(head, body)
    const { door, relays } = this.#node
    door.giveUp(peer, id)
    door.giveUp(clientsOf(peer), id)
    relays.giveUp(peer, id)
  }

  /** Who is let in may steer the cluster; all else the system group hears from nodes alone. */
  #mayAsk(peer: PeerId, { kind, group, body }: Request): boolean {
    if (kind !== 'mutate' || group !== SYSTEM_GROUP) return true
    const { operation } = decodeCommand(body)
    if (operation.type === 'change-cluster' && isOperatorChange(operation.change)) return true
    if (this.#node.mesh.link(peer) === undefined) return false
    if (operation.type === 'change-cluster') return true
    return operation.type === 'register-node' && decodeNodeRecord(operation.node).id === peer
  }

  /** In formats that `peer` can read. `answer` has an epoch if it is the reply of another node. */
  #reply(
    peer: PeerId,
    { id, kind }: Request,
    answer: Answered | Omit<Reply, 'id'>
  ): readonly Uint8Array[] {
    const version = this.#node.versions.of(peer) ?? 1
    const body = answer.outcome === 'ok' ? bodyFor(version, kind, answer.body) : answer.body
    const epoch = 'epoch' in answer ? answer.epoch : (this.#node.membership.map?.epoch ?? 0)
    return encodeReply({ ...answer, body, id, epoch }, version)
  }

  #fromNode(peer: PeerId, { kind, head, body }: Frame, bytes: Uint8Array, channel: Channel): void {
    const { keeping, inside } = this.#node
    const { host, snapshots } = keeping
    switch (kind) {
      case FRAME.reply:
        if (!this.#node.relays.reply(peer, head, body)) inside.frame(peer, bytes)
        return
      case FRAME.raft: {
        const [, batch] = asTuple(head, 2)
        const messages = decodeGroupMessages(asBytes(batch, FRAME_HEAD_BYTES_MAX), body)
        for (const { message } of messages) {
          if (message.type === 'append') checkEntries(message, this.#node.versions.own)
        }
        for (const { group, message } of messages) host.get(group)?.receive(peer, message)
        return
      }
      case FRAME.confirm:
        this.#confirm(peer, head)
        return
      case FRAME.confirmReply:
      case FRAME.freshness:
      case FRAME.freshnessReply:
        this.#aboutReads(peer, kind, head)
        return
      case FRAME.status:
        this.#node.links.clear(peer)
        this.#status(peer, head)
        return
      case FRAME.refused:
        this.#refused(peer, decodeRefused(head))
        return
      case FRAME.map:
        this.#node.maps.learn(decodeClusterView(body).map, peer)
        return
      case FRAME.departing:
      case FRAME.departed:
        this.#node.residents.hear(peer, kind, head)
        return
      case FRAME.digests:
        this.#node.keeping.audit.hear(peer, decodeDigests(head))
        return
      case FRAME.snapshot:
      case FRAME.snapshotReply:
        if (kind === FRAME.snapshot) snapshots.chunk(peer, decodeSnapshotChunk(head, body))
        else snapshots.reply(decodeSnapshotReply(head))
        return
      default:
        throw new Malformed(`unknown frame kind ${kind} on ${channel}`)
    }
  }

  /** Answers to questions of an earlier life of this node are passed over. */
  #aboutReads(peer: PeerId, kind: number, head: Frame['head']): void {
    const { host, freshness } = this.#node.keeping
    if (kind === FRAME.freshness) freshness.asked(peer, decodeFreshness(head))
    else if (kind === FRAME.freshnessReply) {
      const told = decodeFreshnessReply(head)
      if (told.nonce === this.#bootNonce) freshness.told(told)
    } else {
      const { nonce, round, failed } = decodeConfirmReply(head)
      if (nonce === this.#bootNonce) host.confirmed(peer, round, failed)
    }
  }

  /**
   * On a disk that went back in time this node has forgotten votes and entries that it promised:
   * one member that knows is enough, for others may not, and would count it.
   */
  #refused(peer: PeerId, { reason, nonce }: ReturnType<typeof decodeRefused>): void {
    this.#node.links.hear(peer, reason)
    if (nonce === this.#bootNonce && reason === 'removed') this.#node.maps.dismiss()
    if (reason !== 'stale_disk' || nonce !== this.#bootNonce) return
    throw new UnusableData(
      `node ${peer} refuses this node: its data directory is an older copy, or a copy of it runs ` +
        'elsewhere. Use the latest one, or remove the node from the cluster and start it with an ' +
        'empty data directory: it rejoins as a new node'
    )
  }

  #confirm(peer: PeerId, head: readonly unknown[]): void {
    const { nonce, round, groups } = decodeConfirm(head)
    const failed: number[] = []
    for (const asked of groups) {
      if (!this.#node.host.confirms(asked)) failed.push(asked.group)
    }
    this.#transport.send(peer, encodeConfirmReply({ nonce, round, failed }))
  }

  #status(peer: PeerId, head: readonly unknown[]): void {
    const { membership, leaders, mesh, time, room, gateway } = this.#node
    const status = decodeStatus(head)
    const { durableSequence, led, unfit, disk, peers, epoch, wall } = status
    this.#node.movements.hear(peer, status)
    this.#node.formation.report(peer, status)
    time.hear(peer, wall, status.time)
    mesh.prove(peer)
    mesh.setUnfit(peer, unfit)
    room.hear(peer, disk)
    membership.durable(peer, durableSequence)
    for (const group of leaders.tell(peer, led)) gateway.lead(group, peer)
    if (!membership.isMember) for (const known of peers) mesh.want(known)
    this.#mendMap(peer, epoch)
  }

  /**
   * A peer that missed a push goes by an older map until somebody notices. One that is behind once
   * may be about to hear of the newest.
   */
  #mendMap(peer: PeerId, epoch: number): void {
    const hello = this.#node.membership.hello(peer)
    if (epoch >= this.#epoch) this.#behind.delete(peer)
    else if (!this.#behind.has(peer)) this.#behind.add(peer)
    else if (hello !== undefined) this.#sendMap(peer, hello)
  }

  /** Of the map that this node goes by. */
  get #epoch(): number {
    return this.#node.membership.map?.epoch ?? 0
  }

  #sendStatus(peer: PeerId): void {
    const { membership, host, mesh, room, time, versions } = this.#node
    const version = Math.min(versions.own, versions.of(peer) ?? 1)
    const unfit: number[] = []
    for (const { group, damage } of host.replicas()) if (damage !== undefined) unfit.push(group)
    const status = {
      ...this.#node.stewardship.told,
      epoch: this.#epoch,
      wall: host.clock.wall(),
      time: version > 1 ? { time: time.now(), isKnown: time.isKnown } : undefined,
      durableSequence: this.#node.keeping.log.durableSequence,
      unfit,
      disk: room.level,
      peers: membership.isMember ? [] : mesh.linked()
    }
    this.#transport.send(peer, encodeStatus(status))
  }

  /** A first member that has not heard of its cluster yet begins with the founding map. */
  #sendMap(peer: PeerId, hello: Hello, push = this.#mapPush()): void {
    if (push === undefined) return
    const founding = hello.clusterId === '' ? this.#node.maps.founding : undefined
    if (founding?.nodes.some(({ id }) => id === peer)) {
      const first = encodeClusterView(clusterViewOf(this.#node, founding))
      this.#transport.send(peer, encodeMapPush(first))
    }
    this.#transport.send(peer, push)
  }

  /** Undefined: this node has no say about the cluster. */
  #mapPush(): readonly Uint8Array[] | undefined {
    const view = this.#node.view()
    if (view === undefined || !this.#node.membership.isMember) return undefined
    return encodeMapPush(encodeClusterView(view))
  }
}

/** Throws Malformed: a replica that has committed what it cannot read must stop. */
function checkEntries({ entries }: { readonly entries: readonly Entry[] }, version: number): void {
  for (const { kind, data } of entries) if (kind === 'command') checkEntry(data, version)
}

/** How far apart requests of one link may overtake each other. */
const WINDOW = 1_024

/**
 * Lets each request of a link in once. A copy that was refused must not run from its repetition:
 * the refusal would then be a lie. Links of libp2p repeat nothing; nothing here relies on that.
 */
export class OncePerLink {
  readonly #seen = new Map<PeerId, Float64Array>()

  /** A new link: its sender numbers its requests from anywhere, upwards. */
  open(peer: PeerId): void {
    this.#seen.set(peer, new Float64Array(WINDOW).fill(-1))
  }

  close(peer: PeerId): void {
    this.#seen.delete(peer)
  }

  /** False: request `id` came before, or so long ago that nobody can tell. */
  admit(peer: PeerId, id: number): boolean {
    const seen = this.#seen.get(peer)
    const at = id % WINDOW
    if (seen === undefined || (seen[at] ?? id) >= id) return false
    seen[at] = id
    return true
  }
}

/** `map` with what `machine` knows of the present. */
export function clusterViewOf(machine: NodeMachine, map: ClusterMap): ClusterView {
  const { leaders, host, room, movements } = machine
  const nodes = map.nodes.map(({ id }) => id)
  const having = (level: string): NodeId[] => nodes.filter((id) => room.levelOf(id) === level)
  return {
    map,
    leaders: map.placements.map(({ group }) => leaders.of(group, host.get(group)) ?? ''),
    unreachable: nodes.filter((id) => !machine.isReachable(id)),
    low: having('low'),
    full: having('full'),
    moving: movements.among(map),
    waiting: movements.waiting,
    versions: machine.versions.among(nodes)
  }
}

/** An encoded Prospect for `reader`. Requires: the system group is led here. */
export function prospectOf(machine: NodeMachine, reader: PeerId): Uint8Array {
  const map = machine.host.get(SYSTEM_GROUP)?.state.clusterMap()
  assert(map !== undefined, 'the system group has no cluster map')
  const prospect = machine.stewardship.prospect(map)
  const version = machine.versions.of(reader)
  return encodeProspect({ view: clusterViewOf(machine, map), ...prospect }, version)
}
