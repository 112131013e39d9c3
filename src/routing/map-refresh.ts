import type { Random } from '../platform/random.ts'
import { Malformed } from '../protocol/bytes.ts'
import { type ClusterView, decodeClusterView } from '../protocol/cluster-map.ts'
import { type NodeId, SYSTEM_GROUP } from '../protocol/ids.ts'
import type { Reply } from '../protocol/request.ts'
import type { Call, Fetch, GroupRoute } from './call.ts'
import type { Connections } from './connections.ts'
import type { InFlightRequests } from './in-flight.ts'
import type { LatencyTracker } from './latency.ts'
import type { LeaderCache } from './leader-cache.ts'
import { backOff } from './retry.ts'
import type { Throttle } from './throttle.ts'
import type { TimerQueue } from './timer-queue.ts'

/** No answer by then: another node is asked. */
const FETCH_TIMEOUT_MS = 1_000
/** Between two fetches of the map, however many calls ask for one. */
const FETCH_INTERVAL_MS = 100
/** A map older than this is fetched again when somebody calls. */
const MAP_AGE_MS_MAX = 30_000
const DIALS_MAX = 3
const EMPTY = new Uint8Array(0)

/** What the halves of the machine share. */
export interface RouterDeps {
  readonly random: Random
  readonly requests: InFlightRequests
  readonly connections: Connections
  readonly leaders: LeaderCache
  readonly latencies: LatencyTracker
  readonly throttle: Throttle
  readonly timerQueue: TimerQueue<Call | GroupRoute | Fetch>
}

/** Fetches the map and the bases: one request each at a time, from one node after another. */
export class Fetcher {
  readonly #deps: RouterDeps
  readonly #mapFetch = newFetch(undefined)
  readonly #active = new Set<Fetch>()
  #fetchedAt = Number.NEGATIVE_INFINITY
  /** The highest epoch heard of: a map below it would only be refused again. */
  #newestEpoch = 0
  /** Who told of it, until it was asked for its map. */
  #newestNode: NodeId | undefined
  /** A linked node had no map, or no use for the request. */
  hasMapFetchFailed = false
  /** Who was asked for the map, the latest last. */
  readonly #queried = new Set<NodeId>()

  constructor(deps: RouterDeps) {
    this.#deps = deps
  }

  /** Gets a newer map, soon. */
  refreshMap(now: number): void {
    if (this.#active.has(this.#mapFetch)) return
    this.#active.add(this.#mapFetch)
    const at = this.#fetchedAt + FETCH_INTERVAL_MS
    if (at > now) this.#deps.timerQueue.set(this.#mapFetch, at)
    else this.run(this.#mapFetch, now)
  }

  /** `node` of our cluster has the map of `epoch`. */
  onEpoch(epoch: number, node: NodeId, now: number): void {
    if (epoch <= this.#deps.leaders.epoch) return
    if (epoch > this.#newestEpoch) {
      this.#newestEpoch = epoch
      this.#newestNode = node
    }
    this.refreshMap(now)
  }

  /** A map came, from here or elsewhere; if a newer one is known of, the search goes on. */
  onMap(now: number): void {
    this.#fetchedAt = now
    if (this.#deps.leaders.epoch >= this.#newestEpoch) this.#finish(this.#mapFetch)
  }

  refreshMapIfOld(now: number): void {
    if (now - this.#fetchedAt > MAP_AGE_MS_MAX) this.refreshMap(now)
  }

  fetchApplied(route: GroupRoute, now: number): void {
    if (route.appliedFetch !== undefined) return
    const fetch = newFetch(route)
    route.appliedFetch = fetch
    this.#active.add(fetch)
    this.run(fetch, now)
  }

  /** Asks the next node. Whoever was asked before has had its time. */
  run(fetch: Fetch, now: number): void {
    if (fetch.request !== undefined) {
      this.#deps.requests.forget(fetch.request)
      fetch.request = undefined
      fetch.attempt++
    }
    const node =
      fetch.route === undefined ? this.#pickMapSource(now) : this.#pickReplica(fetch.route, now)
    const { timerQueue, random } = this.#deps
    if (node !== undefined) {
      fetch.request = this.#send(fetch, node, now)
      timerQueue.set(fetch, now + FETCH_TIMEOUT_MS)
    } else {
      timerQueue.set(fetch, now + backOff(fetch.attempt++, random))
    }
  }

  /** A link came up: who found nobody to ask may ask it at once. */
  onLinkUp(now: number): void {
    for (const fetch of this.#active) if (fetch.request === undefined) this.run(fetch, now)
  }

  /** True: what was asked for has come, and calls that waited for it can go on. */
  onReply(fetch: Fetch, reply: Reply, now: number): boolean {
    fetch.request = undefined
    try {
      if (reply.outcome === 'ok' && this.#apply(fetch, reply, now)) return true
    } catch (error) {
      if (!(error instanceof Malformed)) throw error
      // That node does not speak our language; the next one may.
    }
    this.hasMapFetchFailed ||= fetch === this.#mapFetch
    this.retryLater(fetch, now)
    return false
  }

  /** The question or its answer was lost, or no use. */
  retryLater(fetch: Fetch, now: number): void {
    fetch.request = undefined
    this.#deps.timerQueue.set(fetch, now + backOff(fetch.attempt++, this.#deps.random))
  }

  #apply(fetch: Fetch, reply: Reply, now: number): boolean {
    const { route } = fetch
    if (route === undefined) {
      return this.#applyView(decodeClusterView(reply.body), now)
    }
    route.knownApplied = Math.max(route.knownApplied ?? 0, reply.applied)
    this.#finish(fetch)
    route.appliedFetch = undefined
    return true
  }

  /**
   * A node that is cut off from the others gives what it has, for ever the same: it must not stand
   * in for those who refuse that very epoch. Once as many were asked as there are links, nobody has
   * better; then it is taken, and whoever speaks of the newer one again is asked anew.
   */
  #applyView(view: ClusterView, now: number): boolean {
    const { connections, leaders } = this.#deps
    const { epoch } = view.map
    if (epoch < this.#newestEpoch && this.#mapFetch.attempt < connections.links.length) return false
    if (!leaders.adopt(view, false)) return false
    this.#newestEpoch = Math.min(this.#newestEpoch, leaders.epoch)
    this.onMap(now)
    return true
  }

  #finish(fetch: Fetch): void {
    this.#active.delete(fetch)
    this.#deps.timerQueue.remove(fetch)
    if (fetch.request !== undefined) this.#deps.requests.forget(fetch.request)
    fetch.request = undefined
    fetch.attempt = 0
  }

  /**
   * Any member knows the map; when the first ones asked are silent or have nothing new, more are
   * called. Beyond the witness those linked take turns, over all fetches: none is leant on.
   */
  #pickMapSource(now: number): NodeId | undefined {
    const { connections, leaders } = this.#deps
    const { links } = connections
    if (links.length === 0 || this.#mapFetch.attempt > 1) {
      connections.dialSeeds(now)
      let dials = 0
      for (const node of leaders.nodes()) {
        if (dials >= DIALS_MAX) break
        if (connections.connect(node, leaders.addresses(node), now) === 'dialling') dials++
      }
    }
    const node = this.#nextLink(links)
    if (node === undefined) return undefined
    if (node === this.#newestNode) this.#newestNode = undefined
    this.#queried.delete(node)
    this.#queried.add(node)
    return node
  }

  #nextLink(links: readonly NodeId[]): NodeId | undefined {
    const newestNode = this.#newestNode
    if (newestNode !== undefined && links.includes(newestNode)) return newestNode
    const untried = links.find((node) => !this.#queried.has(node))
    if (untried !== undefined) return untried
    for (const node of this.#queried) if (links.includes(node)) return node
    return undefined
  }

  /** The leader's index is the newest: a replica far behind would give a basis too old to use. */
  #pickReplica(route: GroupRoute, now: number): NodeId | undefined {
    const { connections, leaders } = this.#deps
    const members = leaders.members(route)
    const { leader } = route
    const candidates =
      leader === undefined ? members : [leader, ...members.filter((node) => node !== leader)]
    const linked = connections.reachable(candidates, now)
    if (linked.length < candidates.length) {
      for (const node of candidates) {
        if (
          !connections.isLinked(node) &&
          connections.connect(node, leaders.addresses(node), now) === 'dialling'
        )
          break
      }
    }
    const attempt = route.appliedFetch?.attempt ?? 0
    return linked[attempt % Math.max(1, linked.length)]
  }

  #send(fetch: Fetch, node: NodeId, now: number): Fetch['request'] {
    const { requests, connections, leaders } = this.#deps
    const { route } = fetch
    const request = {
      kind: route === undefined ? 'map' : 'basis',
      clusterId: leaders.map?.clusterId ?? '',
      group: route?.group ?? SYSTEM_GROUP,
      epoch: leaders.epoch,
      timeoutMs: FETCH_TIMEOUT_MS,
      consistency: 'strong',
      minApplied: 0,
      principal: '',
      trace: '',
      body: EMPTY
    } as const
    return requests.send({ node, link: connections.linkTo(node, now), now }, request, fetch)
  }
}

function newFetch(route: GroupRoute | undefined): Fetch {
  return { type: 'errand', at: 0, slot: -1, route, request: undefined, attempt: 0 }
}
