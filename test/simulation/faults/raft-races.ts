import { unreachable } from '../../../src/base/platform/assert.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { NodeId } from '../../../src/base/protocol/ids.ts'
import type { CallOperation } from '../../../src/client/routing/calls/types.ts'
import type { Message } from '../../../src/core/raft/types.ts'
import type { LogReplica } from '../../../src/core/replication/log/log-replica.ts'
import { between, pick } from '../../../src/testing/simulation/draws.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import type { DurationRange, FaultContext } from './fault.ts'
import { forceElection } from './replica.ts'

/**
 * Each of these faults arranges two steps of Raft that random faults seldom bring together. They
 * only delay or drop messages, delay the disk, and start what could start at any time.
 */
export type RaceFault =
  'race-election' | 'race-install' | 'depose-slow-leader' | 'depose-cold-leader'

/** An installation has three outcomes, so it gets more turns. */
export const RACE_FAULTS: readonly RaceFault[] = [
  'race-election',
  'race-install',
  'race-install',
  'depose-slow-leader',
  'depose-cold-leader'
]

const SYNC_MS: DurationRange = [300, 600]
const STORE_MS: DurationRange = [20, 100]
const SLOW_MS: DurationRange = [600, 1_200]
const HELD_MS: DurationRange = [1_000, 1_500]
const STEP_MS: DurationRange = [10, 80]
const MUTE_MS: DurationRange = [200, 800]
const COLD_READ_MS = 400
/** Enough that one is likely to be in the leader's log. */
const COLD_WRITES = 8
const CALL_TIMEOUT_MS = 1_000
const LOCK = { key: utf8('lock/race'), isInternal: false, shared: false, ttlMs: 3_000 } as const

type Append = Extract<Message, { type: 'append' }>

interface Copy {
  readonly node: SimulatedNode
  readonly log: LogReplica
}

interface Race extends FaultContext {
  readonly leader: Copy
  readonly follower: Copy
}

export function injectRaceFault(context: FaultContext, fault: RaceFault): void {
  const copies = runningCopies(context)
  const pairs = copies
    .filter(({ log }) => log.mayServe)
    .flatMap((leader) => followersOf(leader, copies).map((follower) => ({ leader, follower })))
  if (pairs.length === 0) return
  const awaited = pairs.filter(({ leader }) => pollsOf(leader).length > 0)
  if (awaited.length === 0) addLockWaiter(context)
  const prefersWaiters = fault === 'depose-cold-leader' && awaited.length > 0
  const race = { ...context, ...pick(context.random, prefersWaiters ? awaited : pairs) }
  switch (fault) {
    case 'race-election':
      return raceElection(race)
    case 'race-install':
      return raceInstall(race)
    case 'depose-slow-leader':
      return deposeSlowLeader(race)
    case 'depose-cold-leader':
      return deposeColdLeader(race)
    default:
      unreachable(fault)
  }
}

function isRunning({ node: { server, process }, log }: Copy): boolean {
  if (server === undefined || server.stopping || process?.paused) return false
  return server.nodeReplicas.getLog(log.group) === log && log.damage === undefined
}

const runningCopies = ({ cluster }: FaultContext): readonly Copy[] =>
  cluster.nodes
    .flatMap((node) => Array.from(node.server?.nodeReplicas.logs() ?? [], (log) => ({ node, log })))
    .filter(isRunning)

const followersOf = ({ node, log: { group } }: Copy, copies: readonly Copy[]): readonly Copy[] =>
  copies.filter(({ log }) => log.group === group && log.leaderNode === node.name && !log.isLeader)

/** Takes a lock and queues for it, for a later race. Both entries are left to expire. */
function addLockWaiter({ cluster, random }: FaultContext): void {
  const client = pick(random, cluster.clients)
  for (const owner of ['holder', 'waiter']) {
    const operation = { type: 'acquire', ...LOCK, wait: true, owner } as const
    client.call({ kind: 'mutate-lock', operation }, CALL_TIMEOUT_MS, () => {})
  }
}

function slowDown({ random, later }: FaultContext, { disk, store }: SimulatedNode): void {
  disk.syncDelayMs = between(random, SYNC_MS)
  store.delayMs = between(random, STORE_MS)
  later(SLOW_MS, 'slow disk', () => {
    disk.syncDelayMs = store.delayMs = 0
  })
}

function inSteps(context: FaultContext, [step, ...rest]: readonly (() => void)[]): void {
  step?.()
  if (rest.length > 0) context.later(STEP_MS, 'next step of a race', () => inSteps(context, rest))
}

function proposeEntry(copy: Copy): void {
  if (!isRunning(copy) || !copy.log.mayServe) return
  copy.log.raft.propose(new Uint8Array(0), 'empty')
  copy.node.server?.nodeReplicas.markDirty(copy.log)
}

/**
 * A follower with a slow disk campaigns just as it is handed the leadership. Or the leader steps
 * down, and the follower campaigns again before its vote in the last campaign is durable.
 */
function raceElection(race: Race): void {
  const { leader, follower, random } = race
  const campaign = (): void => {
    if (isRunning(follower)) follower.log.campaign()
  }
  slowDown(race, follower.node)
  if (random.below(2) === 0) leader.log.transfer(follower.log.id)
  else {
    for (const { log } of followersOf(leader, runningCopies(race))) log.leaderGone()
    leader.log.stepDown()
  }
  inSteps(race, [campaign, campaign, campaign])
}

/**
 * Holds back the appends of a follower until it installs a snapshot, and then delivers the first
 * few. So the snapshot meets a log that lacks its last entry, has it, or has committed it. In the
 * first case, the follower is also handed the leadership.
 */
function raceInstall(race: Race): void {
  const { cluster, leader, follower, random, later } = race
  const { log } = follower
  if (Object.hasOwn(log, 'receive')) return
  const held: (readonly [NodeId, Append])[] = []
  log.receive = (from, message) => {
    if (message.type === 'append') held.push([from, structuredClone(message)])
  }
  const disarm = cluster.steps.subscribe('install', (node) => {
    if (node !== follower.node) return
    disarm()
    slowDown(race, node)
    const index = leader.node.server?.services.flusher.durableIndex(leader.log) ?? 0
    const first = held.slice(0, 1)
    const appends = pick(random, [first, held.filter(([, { commit }]) => commit < index), held])
    later([0, 0], 'held appends', () => {
      if (!isRunning(follower) || !Object.hasOwn(log, 'receive')) return
      Reflect.deleteProperty(log, 'receive')
      for (const append of appends) log.receive(...append)
      if (appends === first) forceElection(node)
      log.receive = () => {}
    })
  })
  later(HELD_MS, 'race-install', () => {
    disarm()
    Reflect.deleteProperty(log, 'receive')
  })
  inSteps(race, [() => proposeEntry(leader), () => sendSnapshotOfNextEntry(race)])
}

/** The snapshot follows an append that tells the follower that this entry is committed. */
function sendSnapshotOfNextEntry(race: Race): void {
  const { leader, follower, later } = race
  const { node, log } = leader
  const request = (): void => {
    if (isRunning(leader)) node.server?.services.snapshots.request(log, [follower.log.id])
  }
  const flush = (): void => {
    if (!isRunning(leader)) return
    node.server?.services.flusher.flush(() => inSteps(race, [() => proposeEntry(leader), request]))
  }
  proposeEntry(leader)
  const { lastIndex } = log.raft.status
  if (!isRunning(leader) || lastIndex <= log.states.applied.index) return
  const run = (): void => later([0, 0], 'flush for a snapshot', flush)
  log.waits.untilApplied(lastIndex, { run, fail: () => {}, isExpired: () => false })
}

/**
 * A node with a slow disk steps down, and its followers elect others without hearing it. Their
 * entries replace those that it is still syncing.
 */
function deposeSlowLeader(race: Race): void {
  const { cluster, later } = race
  const { node } = race.leader
  const led = runningCopies(race).filter((copy) => copy.node === node && copy.log.isLeader)
  const mute = (): void => {
    const all = cluster.nodes.map(({ name }) => name)
    later(MUTE_MS, 'mute leader', cluster.network.partition([node.name], all, 'one'))
    led.forEach(proposeEntry)
  }
  const alarm = (): void => {
    const copies = runningCopies(race)
    for (const { log } of led.flatMap((one) => followersOf(one, copies))) log.leaderGone()
    for (const { log } of led.filter(isRunning)) log.stepDown()
  }
  slowDown(race, node)
  inSteps(race, [() => led.forEach(proposeEntry), mute, alarm])
}

/**
 * A leader has committed a write, and waits for the disk to read its row. The polls of its locks'
 * waiters are confirmed meanwhile, but run only after it has stepped down.
 */
function deposeColdLeader(race: Race): void {
  const { leader, random, later } = race
  const { node, log } = leader
  const { pageCache } = node.store
  const { readMs } = pageCache
  if (readMs === COLD_READ_MS) return
  pageCache.readMs = COLD_READ_MS
  later(SLOW_MS, 'cold reads', () => {
    pageCache.readMs = readMs
  })
  const send = (call: CallOperation): void => {
    if (isRunning(leader))
      node.server?.localClient.call(call, { timeoutMs: CALL_TIMEOUT_MS }, () => {})
  }
  const write = (): void => {
    for (let i = 0; i < COLD_WRITES; i++) {
      const key = utf8(`cold/${random.below(1e9)}`)
      send({ kind: 'mutate', operation: { type: 'delete', key } })
    }
  }
  const poll = (): void => (isRunning(leader) ? pollsOf(leader) : []).forEach(send)
  const stepDown = (): void => {
    if (isRunning(leader) && log.isLeader) log.stepDown()
  }
  inSteps(race, [write, poll, poll, stepDown])
}

/** The calls with which the waiters for the locks of a log ask whether it is their turn. */
const pollsOf = ({ log }: Copy): readonly CallOperation[] =>
  [...log.replicas()]
    .flatMap(({ state }) => [...state.locks.entries()])
    .filter(([, { token }]) => token === 0)
    .map(([{ key, isInternal }, { ticket }]) => {
      return { kind: 'await-grant', key, isInternal, number: ticket }
    })
