import { promised } from '../../client/promises.ts'
import { type NodeStatus, settingsStatus } from '../../http/cluster-status.ts'
import { askProspect, type ProspectOutcome, steer } from '../../operations/cluster-admin.ts'
import { unreachable } from '../../platform/assert.ts'
import type { Timers } from '../../platform/clock.ts'
import type { ClusterView, NodeRecord } from '../../protocol/cluster-map.ts'
import type { OperatorChange, Prospect } from '../../protocol/cluster-operation.ts'
import { errorOf, failure } from '../../protocol/errors.ts'
import { PROTOCOL_VERSION } from '../../protocol/handshake.ts'
import type { NodeId } from '../../protocol/ids.ts'
import type { ClientDriver } from '../../routing/driver.ts'
import { InvalidOptions } from '../../server/options.ts'
import { withDriver } from '../connection.ts'
import { tell } from '../output.ts'
import { type Answer, type ClientCall, EXIT } from '../result.ts'
import { aboutSize, aboutTime } from '../units.ts'
import { namesIn, statusOf } from './status.ts'

type NodeChange = Extract<OperatorChange, { readonly node: NodeId }>['type']

/** `keymesh cluster drain`, `undrain` and `remove`. */
export async function changeNode(type: NodeChange, call: ClientCall): Promise<Answer> {
  const [name = ''] = call.words
  let node = ''
  const { view } = await change(call, ({ map }) => {
    node = nodeNamed(map.nodes, name)
    return { type, node }
  })
  return changedNode(type, node, view)
}

/** Has the change made; with `--wait` it ends when all that follows from it is done. */
export async function change(
  { given, connection, signal }: ClientCall,
  changeIn: (view: ClusterView) => OperatorChange
): Promise<Prospect> {
  const { timeoutMs } = connection
  return await withDriver(connection, signal, async (driver) => {
    const { view } = driver
    if (view === undefined) throw new TypeError('an open client has a view')
    const wanted = changeIn(view)
    const { prospect } = await promised<ProspectOutcome>(signal, (done) =>
      steer(driver, wanted, { timeoutMs }, done)
    )
    if (given.get('wait') !== true) return prospect
    const isTold = given.get('json') !== true
    const isOver = (at: Prospect): boolean =>
      isAtRest(at) &&
      !isLeaving(at.view, wanted) &&
      !(setsReplicas(wanted) && lackingReplicas(at) > 0)
    return await follow(driver, prospect, { signal, isTold, isOver })
  })
}

const setsReplicas = (wanted: OperatorChange): boolean =>
  wanted.type === 'set' && wanted.settings.replicas !== undefined

/** Nothing is left on it, and it is about to be let go. */
function isLeaving({ map }: ClusterView, wanted: OperatorChange): boolean {
  if (wanted.type !== 'remove') return false
  return map.nodes.some(({ id, state }) => id === wanted.node && state === 'removing')
}

/** `keymesh cluster upgrade`. */
export async function upgrade(call: ClientCall): Promise<Answer> {
  let before = 0
  const { view } = await change(call, ({ map }) => {
    before = map.clusterVersion
    return { type: 'upgrade', version: PROTOCOL_VERSION }
  })
  const { epoch, clusterVersion } = view.map
  const already = clusterVersion === before ? 'already ' : ''
  return {
    json: () => ({ epoch, settings: settingsStatus(view) }),
    plain: () => `the cluster is ${already}at version ${clusterVersion}`,
    exitCode: EXIT.done
  }
}

export function changedNode(type: NodeChange, id: NodeId, view: ClusterView): Answer {
  const status = statusOf(view)
  const node = status.nodes.find((one) => one.id === id)
  if (node === undefined) throw new TypeError('a node that was changed is none')
  return {
    json: () => node,
    plain: () => `${namesIn(status)(id)} ${whatOf(type, node)}`,
    exitCode: EXIT.done
  }
}

function whatOf(type: NodeChange, { state, replicas }: NodeStatus): string {
  const left = `${replicas} ${replicas === 1 ? 'replica' : 'replicas'} to move`
  switch (type) {
    case 'drain':
      return replicas === 0 ? 'is drained: it has no replicas' : `is draining: ${left}`
    case 'remove':
      return state === 'removed' ? 'is removed' : `is being removed: ${left}`
    case 'undrain':
      return 'may have replicas again'
    default:
      return unreachable(type)
  }
}

const LOOK_EVERY_MS = 1_000
/** The system group may be without a leader meanwhile: it moves, too. */
const TIMEOUT_MS = 30_000
/** Before that nobody can tell how long the rest will take. */
const ESTIMATE_AFTER_MS = 5_000

interface Follower {
  readonly signal: AbortSignal
  /** People are told how far it is. */
  readonly isTold: boolean
  readonly isOver: (prospect: Prospect) => boolean
}

/** Every replica is where it is to be, as far as the cluster can tell. */
export function isAtRest({ waiting, isSettled }: Prospect): boolean {
  return isSettled && waiting.length === 0
}

/**
 * How many partitions have fewer replicas than the cluster's setting, for want of nodes or time.
 */
export function lackingReplicas({ view }: Prospect): number {
  const { replicas } = view.map.settings
  const hasAll = (members: readonly { readonly voter: boolean }[]): boolean =>
    members.filter(({ voter }) => voter).length >= replicas
  return statusOf(view).partitions.filter((partition) => !hasAll(partition.replicas)).length
}

/** Looks once a second until it is over, and gives what it saw last. */
export async function follow(
  driver: ClientDriver,
  first: Prospect,
  { signal, isTold, isOver }: Follower
): Promise<Prospect> {
  const progress = new Progress(driver.clock.monotonic())
  let prospect = first
  let said = ''
  while (!isOver(prospect)) {
    const line = progress.lineOf(prospect, driver.clock.monotonic()) || idleLine(prospect)
    if (isTold && line !== said && line !== '') await tell(`${line}\n`)
    said = line
    await pause(driver.timers, signal)
    const asked = await promised<ProspectOutcome>(signal, (done) =>
      askProspect(driver, { timeoutMs: TIMEOUT_MS }, done)
    )
    prospect = asked.prospect
  }
  return prospect
}

/** Nothing moves, and it is not over. */
function idleLine(prospect: Prospect): string {
  const lacking = lackingReplicas(prospect)
  const { replicas } = prospect.view.map.settings
  return lacking === 0
    ? ''
    : `${lacking} partitions have fewer than ${replicas} replicas: start nodes`
}

/** How far moves are, and how long the rest may take by how long the others took. */
export class Progress {
  readonly #since: number
  /** Moves seen at once. */
  #most = 0

  constructor(now: number) {
    this.#since = now
  }

  /** Empty: there is nothing to tell. */
  lineOf({ view, waiting }: Prospect, now: number): string {
    const left = view.moving.length + waiting.length
    if (left === 0) return ''
    this.#most = Math.max(this.#most, left)
    const sent = view.moving.reduce((sum, { sentBytes }) => sum + sentBytes, 0)
    const ended = this.#most - left
    const tookMs = now - this.#since
    const isKnown = ended > 0 && tookMs >= ESTIMATE_AFTER_MS
    return [
      `${view.moving.length} moving${sent > 0 ? ` (${aboutSize(sent)} copied so far)` : ''}`,
      `${waiting.length} waiting`,
      ...(isKnown ? [`about ${aboutTime((tookMs / ended) * left)} left`] : [])
    ].join(', ')
  }
}

function pause(timers: Timers, signal: AbortSignal): Promise<void> {
  return new Promise((resolve, reject) => {
    const give = (): void => {
      cancel()
      reject(signal.reason)
    }
    const cancel = timers.after(LOOK_EVERY_MS, () => {
      signal.removeEventListener('abort', give)
      resolve()
    })
    if (signal.aborted) give()
    else signal.addEventListener('abort', give, { once: true })
  })
}

/**
 * The node that `name` means: its id, an end of it as the tables show it, or the first words of its
 * host name. Throws InvalidOptions if that could be several, KeyMeshError if it is none.
 */
export function nodeNamed(nodes: readonly NodeRecord[], name: string): NodeId {
  if (nodes.some(({ id }) => id === name)) return name
  const found = name === '' ? [] : nodes.filter((node) => isCalled(node, name)).map(({ id }) => id)
  const [only] = found
  if (only === undefined) {
    const message = `no node has the id or host name ${JSON.stringify(name)}, or an id that ends so`
    throw errorOf(failure('unknown_node', message))
  }
  if (found.length === 1) return only
  throw new InvalidOptions(`NODE: ${name} may be ${found.join(' or ')}: give more of the id`)
}

function isCalled({ id, addresses, state }: NodeRecord, name: string): boolean {
  if (id.endsWith(name)) return true
  // Whoever takes the place of a node that was removed has its host name.
  if (state === 'removed') return false
  const hosts = addresses.map((address) => /^\/dns[46]?\/([^/]+)/.exec(address)?.[1] ?? '')
  return hosts.some((host) => `${host}.`.startsWith(`${name}.`))
}
