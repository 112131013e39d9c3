import type { Cancel, TimeDeps } from '../../../base/platform/clock.ts'
import { type Failure, failure } from '../../../base/protocol/errors.ts'
import type { ClusterId } from '../../../base/protocol/ids.ts'
import { announcedHello, type Hello, readHello } from '../../../base/protocol/links/handshake.ts'
import { REPLACED, SITE_STATES } from '../../../base/protocol/links/site-role.ts'
import type { Link, PeerId, TransportHandlers } from '../../../base/transport/transport.ts'
import type { RouterTransport, SiteEvents } from '../calls/types.ts'

/** How long the other seeds may take after the first has answered. */
const SURVEY_MS_MAX = 1_500
const PROBE_INTERVAL_MS = 1_000
/** The client's own cluster has this long to answer, once another is seen to accept writes. */
const SUCCESSOR_GRACE_MS = 2_000

interface SiteOptions extends TimeDeps {
  readonly seeds: readonly string[]
  /** That of `connect`. */
  readonly timeoutMs: number
  /** See `SiteEvents`. */
  readonly isTool: boolean
}

const isSource = ({ role }: Hello): boolean => (role?.state ?? 'source') === 'source'
const rankOf = ({ role }: Hello): number => SITE_STATES.indexOf(role?.state ?? 'source')
const epochOf = ({ role }: Hello): number => role?.epoch ?? 0

/**
 * Shows a router only one of the clusters behind its seeds: the one that accepts writes. The choice
 * is for life, because sessions, locks, cursors and writes in doubt mean nothing in another
 * cluster. When the roles change, the client therefore ends.
 */
export class SiteSelector implements RouterTransport, SiteEvents {
  onEnd = (): void => {}
  end: Failure | undefined
  readonly isTool: boolean
  readonly #inner: RouterTransport
  readonly #options: SiteOptions
  /** The latest hello of each node that has answered. */
  readonly #hellos = new Map<PeerId, Hello>()
  /** The node at each address, or an empty id if the last dial has failed. */
  readonly #peers = new Map<string, PeerId>()
  /** The dials whose results the router awaits. */
  readonly #dials = new Set<string>()
  /** The links that wait for the choice, and those that the router has. */
  readonly #held = new Map<PeerId, Link>()
  readonly #links = new Set<PeerId>()
  /** The nodes that have called the chosen cluster a source. */
  readonly #sources = new Set<PeerId>()
  #router: TransportHandlers | undefined
  #chosen: ClusterId | undefined
  #successorSince: number | undefined
  #stopSurvey: Cancel | undefined
  #stopProbes: Cancel | undefined

  constructor(inner: RouterTransport, options: SiteOptions) {
    this.#inner = inner
    this.#options = options
    this.isTool = options.isTool
  }

  start(router: TransportHandlers): void {
    this.#router = router
    this.#inner.start({
      ...router,
      up: (link) => this.#onUp(link),
      frame: (peer, frame, channel) => {
        const hello = announcedHello(frame)
        if (hello !== undefined) this.#onHello(peer, hello)
        else if (this.#links.has(peer)) router.frame(peer, frame, channel)
      },
      down: (peer, reason) => {
        const held = this.#held.get(peer)
        if (held !== undefined) this.#refuse(held, reason)
        if (this.#links.delete(peer)) router.down(peer, reason)
        this.#probeLater()
      },
      answered: (address, peer) => {
        this.#dials.delete(address)
        router.answered?.(address, peer)
        this.#onAnswer(address, peer)
      },
      dialFailed: (address, cause, reason) => {
        if (this.#dials.delete(address)) router.dialFailed(address, cause, reason)
        this.#onAnswer(address, '')
      }
    })
  }

  dial(address: string): void {
    if (this.end !== undefined) return
    this.#dials.add(address)
    // A single link to a near standby would cancel each dial of a distant source.
    if (this.#inner.probe && this.#isForeign(this.#helloAt(address))) this.#probe(address)
    else this.#inner.dial(address)
  }

  send(peer: PeerId, parts: readonly Uint8Array[]): boolean {
    return this.#inner.send(peer, parts)
  }

  close(peer: PeerId, reason: string): void {
    this.#inner.close(peer, reason)
  }

  stop(done: () => void): void {
    this.#router = undefined
    this.#stopSurvey?.()
    this.#stopProbes?.()
    this.#inner.stop(done)
  }

  #onUp(link: Link): void {
    const hello = readHello(link.hello)
    this.#held.set(link.peer, link)
    this.#onAnswer(link.address ?? '', link.peer, hello)
    if (this.#chosen !== undefined || !hello?.clusterId) this.#release(link)
  }

  #onAnswer(address: string, peer: PeerId, hello?: Hello): void {
    this.#peers.set(address, peer)
    if (hello !== undefined) this.#onHello(peer, hello)
    if (this.#stopSurvey && this.#options.seeds.every((seed) => this.#hasAnswered(seed)))
      this.#choose()
  }

  /** A node with two addresses may answer at one while the login at the other is unfinished. */
  #hasAnswered(seed: string): boolean {
    const peer = this.#peers.get(seed)
    return peer === '' || this.#hellos.has(peer ?? '')
  }

  #onHello(peer: PeerId, hello: Hello): void {
    this.#hellos.set(peer, hello)
    if (hello.clusterId === '' || this.#router === undefined) return
    if (this.#chosen !== undefined) this.#judge(peer, hello)
    else if (hello.role === undefined || this.#links.has(peer)) this.#choose()
    else this.#survey()
  }

  #survey(): void {
    const { seeds, timers, timeoutMs } = this.#options
    if (this.#stopSurvey !== undefined) return
    this.#stopSurvey = timers.after(Math.min(SURVEY_MS_MAX, timeoutMs / 3), () => this.#choose())
    for (const seed of seeds) if (!this.#peers.has(seed)) this.#probe(seed)
  }

  #choose(): void {
    if (this.#chosen !== undefined) return
    this.#stopSurvey?.()
    const hellos = [...this.#hellos.values()].filter(({ clusterId }) => clusterId !== '')
    hellos.sort((a, b) => epochOf(a) - epochOf(b) || rankOf(b) - rankOf(a))
    const latest = new Map(hellos.map((hello) => [hello.clusterId, hello]))
    const [best, second] = [...latest.values()].sort((a, b) => rankOf(a) - rankOf(b))
    this.#chosen = best?.clusterId
    if (second !== undefined && isSource(second)) {
      const message =
        `the seeds lead to two clusters that accept writes, ${this.#chosen} and ` +
        `${second.clusterId}; let one follow the other, or list the seeds of only one`
      this.#finish(failure('unavailable', message))
    }
    for (const [peer, hello] of this.#hellos) if (hello === best) this.#judge(peer, hello)
    for (const link of this.#held.values()) this.#release(link)
  }

  #release(link: Link): void {
    const hello = this.#hellos.get(link.peer)
    if (!this.#held.delete(link.peer)) return
    if (this.#isForeign(hello)) {
      this.#refuse(link, `a node of another cluster (${hello?.role?.state ?? 'source'})`)
      return
    }
    this.#links.add(link.peer)
    this.#dials.delete(link.address ?? '')
    this.#router?.up(link)
    this.#probeLater()
  }

  /** Once the router has a map, it reports by itself that an unrelated cluster has the address. */
  #isForeign(hello: Hello | undefined): boolean {
    if (!hello?.clusterId || (this.#chosen ?? hello.clusterId) === hello.clusterId) return false
    const isUnrelated = isSource(hello) && (this.isTool || hello.role === undefined)
    return !(isUnrelated && this.#router && readHello(this.#router.hello())?.clusterId)
  }

  #refuse({ peer, address = '' }: Link, reason: string): void {
    this.#held.delete(peer)
    this.#inner.close(peer, reason)
    this.#failDial(address, reason)
    // A single link has cancelled the other dials.
    if (this.#inner.probe) for (const other of this.#dials) this.dial(other)
  }

  #failDial(address: string, reason: string): void {
    if (this.#dials.delete(address)) this.#router?.dialFailed(address, 'unreachable', reason)
  }

  #judge(peer: PeerId, hello: Hello): void {
    if (this.isTool) return
    if (hello.clusterId === this.#chosen) this.#judgeOwn(peer, hello)
    else if (hello.role?.state === 'source' && !this.#hasSource) this.#onSuccessor(hello)
    this.#probeLater()
  }

  /** A node that has missed a promotion names an earlier epoch than the others. */
  #judgeOwn(peer: PeerId, hello: Hello): void {
    const { state, epoch = 0 } = hello.role ?? {}
    if (isSource(hello)) this.#successorSince = undefined
    const own = [...this.#hellos.values()].filter(({ clusterId }) => clusterId === this.#chosen)
    const isNewest = own.every((other) => epochOf(other) <= epoch)
    const isLatest = epoch === 0 ? this.#sources.has(peer) : isNewest
    if (isNewest && state === 'source') this.#sources.add(peer)
    if (isLatest && state === 'replaced') this.#finish(failure('wrong_cluster', REPLACED))
  }

  #onSuccessor({ clusterId }: Hello): void {
    const now = this.#options.clock.monotonic()
    this.#successorSince ??= now
    if (now - this.#successorSince < SUCCESSOR_GRACE_MS) return
    const message = `cluster ${clusterId} accepts writes instead of ${this.#chosen}; connect again`
    this.#finish(failure('wrong_cluster', message))
  }

  #finish(end: Failure): void {
    if (this.end !== undefined) return
    this.end = end
    this.onEnd()
  }

  get #hasSource(): boolean {
    return [...this.#hellos].some(([peer, hello]) => this.#links.has(peer) && isSource(hello))
  }

  /** Looks for a source while the links lead to none. Without links, the router dials the seeds. */
  #probeLater(): void {
    const { seeds, timers } = this.#options
    const isDue = (): boolean => this.#links.size > 0 && !this.#hasSource && !this.end
    if (this.isTool || this.#router === undefined || !isDue()) return
    this.#stopProbes ??= timers.after(PROBE_INTERVAL_MS, () => {
      this.#stopProbes = undefined
      for (const seed of isDue() ? seeds : []) {
        const isOwn = this.#helloAt(seed)?.clusterId === this.#chosen
        if (!isOwn || this.#successorSince !== undefined) this.#probe(seed)
      }
      this.#probeLater()
    })
  }

  #probe(address: string): void {
    if (this.#inner.probe === undefined) this.#inner.dial(address)
    else
      this.#inner.probe(address, (link) => {
        const isInsteadOfDial = this.#isForeign(this.#helloAt(address))
        this.#onAnswer(address, link?.peer ?? '', link && readHello(link.hello))
        if (isInsteadOfDial) this.#failDial(address, 'a node of another cluster')
      })
  }

  #helloAt(address: string): Hello | undefined {
    return this.#hellos.get(this.#peers.get(address) ?? '')
  }
}
