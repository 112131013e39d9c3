import { errorMessage } from '../../../base/platform/errors.ts'
import type {
  Identity,
  KeyChange,
  LiveEvents,
  LiveTopics,
  LockList,
  Rates
} from '../../../base/protocol/inspection/api.ts'
import { Api, ApiError, hasCode, type Query, readEvents } from './api.ts'

export type Topic = keyof LiveTopics

export interface Subscription {
  readonly topics: readonly Topic[]
  readonly query?: Query
}

type LiveEvent =
  | { [Name in keyof LiveEvents]: { name: Name; data: LiveEvents[Name] } }[keyof LiveEvents]
  | { name: 'error'; data: { error: ApiError } }

export interface ConnectionState {
  readonly status: 'connecting' | 'live' | 'lost' | 'signed-out'
  /** Why the status is `lost` or `signed-out`. */
  readonly problem: string
  readonly api: Api
  /** The id of the previous node, if the page has failed over to another one. */
  readonly lostNode?: string | undefined
  /**
   * The node's time at its last heartbeat. The browser's clock is not used, because it may be
   * wrong.
   */
  readonly now: number
  readonly live: Partial<LiveTopics>
  readonly failures: Partial<Record<Topic, string | undefined>>
  /** The rates that this page has received, oldest first. */
  readonly samples: readonly (Rates & { readonly time: number })[]
  /** Newest first. */
  readonly changes: readonly KeyChange[]
  readonly skippedChanges: number
}

/** A stream that is silent for this long counts as broken. Nodes send a heartbeat every second. */
const SILENCE_MS_MAX = 5_000
const RETRY_MS = 500
const SAMPLES_MS = 120_000
const CHANGES_MAX = 50
/** The topics that every user may subscribe to. All others need at least `monitor`. */
const USER_TOPICS: readonly Topic[] = ['whoami', 'locks', 'lock', 'changes']

export const isLoopback = (host: string): boolean =>
  /^(localhost|127(\.\d+){3}|\[?::1\]?)$/.test(host)

/**
 * The URLs of all nodes. Loopback addresses count only if the page was served from one, because
 * they would point to the browser's own machine.
 */
export function nodeUrls(identity: Identity | undefined): string[] {
  const urls = new Set(identity?.endpoints.map(({ http }) => http))
  return [...urls].filter(
    (url) => isLoopback(location.hostname) || !isLoopback(new URL(url).hostname)
  )
}

/** Holds the one live stream of a page, and moves it to another node when it breaks. */
export class Connection {
  state: ConnectionState
  onChange = (): void => {}
  /** The URL of the node that served the page. */
  readonly #home: string
  #homeNode: string | undefined
  #token: string
  #subscription: Subscription = { topics: [] }
  #running = new AbortController()

  constructor(home: string, token: string, lostNode?: string) {
    this.#home = home
    this.#token = token
    this.state = { ...initialState(new Api(home, token)), lostNode }
  }

  subscribe(subscription: Subscription): void {
    if (subscription.query?.prefix !== this.#subscription.query?.prefix) {
      this.#update({ changes: [], skippedChanges: 0 })
    }
    this.#subscription = subscription
    const { lock: _lock, plan: _plan, ...live } = this.state.live
    this.#update({ live, failures: {} })
    if (this.state.status !== 'signed-out') this.#restart()
  }

  pause(): void {
    this.#running.abort()
  }

  /** Forgets all data, because the new token may have other permissions. */
  setToken(token: string): void {
    this.#token = token
    const status = this.state.status === 'signed-out' ? 'signed-out' : 'connecting'
    this.#update({ ...initialState(new Api(this.state.api.url, token)), status })
    this.#restart()
  }

  /**
   * Fetches the locks now, so that a released lock disappears at once. A large cluster streams its
   * locks only every few seconds.
   */
  readonly reloadLocks = async (): Promise<void> => {
    const { key, encoding, ...list } = this.#subscription.query ?? {}
    for (const [topic, query] of [
      ['lock', { key }],
      ['locks', list]
    ] as const) {
      const event = await this.state.api
        .json<LockList>('/v1/locks', { query: { ...query, encoding } })
        .then(
          (data): LiveEvent => ({ name: topic, data }),
          (error): LiveEvent => ({
            name: 'failure',
            data: { topic, code: 'unavailable', message: errorMessage(error) }
          })
        )
      this.#update(applyEvent(this.state, event))
    }
  }

  dismissLostNode(): void {
    this.#update({ lostNode: undefined })
  }

  #restart(): void {
    this.pause()
    this.#running = new AbortController()
    void this.#run(this.#running.signal)
  }

  async #run(stopped: AbortSignal): Promise<void> {
    let { api } = this.state
    while (!stopped.aborted) {
      const error = await this.#follow(api, stopped).catch((cause: unknown) => cause)
      if (stopped.aborted) return
      if (hasCode(error, 'unauthenticated')) {
        const source =
          api.url === this.#home ? '' : `this page now uses ${api.url}, which answers: `
        const problem = api.hasToken ? source + errorMessage(error) : ''
        return this.#update({ ...initialState(api), status: 'signed-out', problem })
      }
      if (api.url !== this.#home) void this.#moveIfRemoved(api.url, stopped)
      // Try the next node, unless the stream was working: a proxy may just have closed it for its
      // age.
      if (this.state.status !== 'live') api = new Api(this.#nextUrl(api.url), this.#token)
      this.#update({ status: 'lost', problem: errorMessage(error) })
      await new Promise((resolve) => setTimeout(resolve, RETRY_MS))
    }
  }

  /**
   * Nodes accept no calls from the page of a removed node, and answer its request for their own
   * console with 410. The browser then opens that console.
   */
  async #moveIfRemoved(url: string, stopped: AbortSignal): Promise<void> {
    const signal = AbortSignal.any([stopped, AbortSignal.timeout(SILENCE_MS_MAX)])
    const isRemoved = await fetch(`${url}/ui/`, { method: 'HEAD', cache: 'no-store', signal }).then(
      ({ status }) => status === 410,
      () => false
    )
    if (!isRemoved) return
    this.pause()
    this.#update({ problem: 'the node that served this page was removed from the cluster' })
    location.assign(`${url}/ui/?from=${this.#homeNode}${location.hash}`)
  }

  /** Runs until the stream fails. */
  async #follow(api: Api, stopped: AbortSignal): Promise<never> {
    const attempt = new AbortController()
    const signal = AbortSignal.any([stopped, attempt.signal])
    const onSilence = (): void => attempt.abort(new Error(`no response from ${api.url}`))
    let timer = setTimeout(onSilence, SILENCE_MS_MAX)
    try {
      const whoami = await this.#identify(api, signal)
      const wanted: Topic[] = ['whoami', 'cluster', ...this.#subscription.topics]
      const topics = wanted.filter((topic) =>
        topic === 'usage' ? whoami.admin : whoami.monitor || USER_TOPICS.includes(topic)
      )
      const query = { ...this.#subscription.query, topics: topics.join() }
      const response = await api.call('/v1/live', { query, signal })
      this.#onConnected(api, whoami)
      for await (const event of readEvents(response)) {
        signal.throwIfAborted()
        clearTimeout(timer)
        timer = setTimeout(onSilence, SILENCE_MS_MAX)
        this.#update(applyEvent(this.state, event as LiveEvent))
      }
      throw new ApiError('unavailable', 'the node closed the stream')
    } finally {
      clearTimeout(timer)
      attempt.abort()
    }
  }

  async #identify(api: Api, signal: AbortSignal): Promise<Identity> {
    const known = this.state.live.whoami
    const identity = await api.json<Identity>('/v1/whoami', { signal })
    if (known === undefined || known.clusterId === identity.clusterId) return identity
    throw new ApiError('wrong_cluster', `another cluster now runs at ${api.url}; reload the page`)
  }

  #onConnected(api: Api, whoami: Identity): void {
    const { live, lostNode, status } = this.state
    const previous = live.whoami?.node
    this.#homeNode ??= whoami.node
    // Where nodes share an address, as with `--processes`, any new stream may reach another node.
    const hasMoved = status === 'lost' && previous !== whoami.node
    this.#update({
      status: 'live',
      api,
      live: { ...live, whoami },
      lostNode: hasMoved ? previous : lostNode
    })
  }

  #nextUrl(failed: string): string {
    const urls = [...new Set([this.#home, ...nodeUrls(this.state.live.whoami)])]
    return urls[urls.indexOf(failed) + 1] ?? this.#home
  }

  #update(change: Partial<ConnectionState>): void {
    this.state = { ...this.state, ...change }
    this.onChange()
  }
}

function initialState(api: Api): ConnectionState {
  return {
    status: 'connecting',
    problem: '',
    api,
    now: Date.now(),
    live: {},
    failures: {},
    samples: [],
    changes: [],
    skippedChanges: 0
  }
}

function applyEvent(state: ConnectionState, { name, data }: LiveEvent): Partial<ConnectionState> {
  if (name === 'heartbeat') return { now: data.time }
  if (name === 'error') throw new ApiError(data.error.code, data.error.message)
  if (name === 'failure') {
    if (data.code === 'unauthenticated') throw new ApiError(data.code, data.message)
    return { failures: { ...state.failures, [data.topic]: data.message } }
  }
  const received = {
    live: { ...state.live, [name]: data },
    failures: { ...state.failures, [name]: undefined }
  }
  if (name === 'stats') {
    const kept = state.samples.filter(
      ({ time }) => time > data.time - SAMPLES_MS && time < data.time
    )
    return { ...received, samples: [...kept, { ...data.rates, time: data.time }] }
  }
  if (name !== 'changes') return received
  // Drop the changes that are already shown, because a reopened stream may repeat its last event.
  const fresh = data.changes.filter(
    (change) =>
      !state.changes.some(({ key, revision }) => key === change.key && revision === change.revision)
  )
  const changes = [...fresh.toReversed(), ...state.changes].slice(0, CHANGES_MAX)
  return { ...received, changes, skippedChanges: state.skippedChanges + data.skipped }
}
