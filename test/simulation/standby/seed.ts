import type { Random } from '../../../src/base/platform/random.ts'
import { isAheadOfDate } from '../../../src/base/protocol/backup/successor-counter.ts'
import { hasCode, isTemporary } from '../../../src/client/calls/promises.ts'
import { shiftFieldExpiries } from '../../../src/interfaces/redis/engine/values/expiry-header.ts'
import { type Cluster, FIRST_GROUP, sleep } from '../../../src/layers/moments/cluster.ts'
import { highestCounter } from '../../../src/layers/moments/seals.ts'
import { ensureHistory } from '../../../src/layers/sealed-cluster/begin.ts'
import { promote } from '../../../src/layers/sealed-cluster/promote.ts'
import { switchRoles } from '../../../src/layers/standby/switch-roles.ts'
import { pick } from '../../../src/testing/simulation/draws.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import type { ClusterOptions } from '../../support/simulation/simulated-cluster.ts'
import { FULL_HISTORY } from '../faults/history.ts'
import { Swarm } from '../faults/swarm.ts'
import { checkMoments } from './moments.ts'
import { CURSOR_NAME, cursorOf, parseCursor, type RunningCopier, Site, World } from './sites.ts'
import { startMixedWrites } from './workload.ts'

const ROUNDS = 6
const ROUND_MS_MAX = 3_000
/** At the simulator's usual date, the clock does not yet determine where counters start. */
const LATE_START = Date.UTC(2030, 0)
/** More than a run and the errors of its clocks, but less than a jump by a cluster's numbers. */
const DATE_ERROR_MS_MAX = 10 * 86_400_000
const REJOIN = { confirm: () => Promise.resolve(), saveUnsent: () => Promise.resolve() }

/**
 * Copies a busy cluster under random faults in both, with killed and concurrent copiers. Then it
 * promotes or switches, and copies back or ends the rehearsal. Returns the number of checked
 * moments.
 */
export async function runStandbySeed(seed: number): Promise<number> {
  const random = new Simulator(`standby ${seed}`).random
  const partitions = pick(random, [1, 2, 4])
  const growth = pick(random, [1, 1, 2, 4])
  const history = { ...FULL_HISTORY, ...(random.below(4) === 0 && { historyBytes: 100_000 }) }
  const date = seed % 2 === 1 ? LATE_START : undefined
  const east = faultySite(`east ${seed}`, random, date, { partitions, history })
  const west = faultySite(`west ${seed}`, random, date, {
    partitions: Math.min(8, growth * partitions),
    // A promotion then finds its last whole moment only where it is held.
    ...(random.below(2) === 0 && { history: { ...FULL_HISTORY, historyBytes: 20_000 } })
  })
  const world = new World(east.site, west.site)
  await world.until(() => world.isHealthy)
  const stopWrites = startMixedWrites(world, east.site)
  await world.run(1_000)
  const options = { writesMax: pick(random, [undefined, 8]) }
  const copiers = [world.follow(east.site, west.site, options)]
  await world.run(random.below(1_500))
  const ending = pick(random, ['switch', 'promotion', 'interruption'])
  if (ending === 'interruption')
    await runWithoutLoss(world, [east.site, west.site], () => hasBeenWhole(west.site))
  for (const { swarm } of [east, west]) swarm.start()
  for (let round = 0; round < ROUNDS; round++) {
    await world.run(random.below(ROUND_MS_MAX))
    if (copiers.length === 3 || random.below(2) === 0) copiers.shift()?.kill()
    copiers.push(world.follow(east.site, west.site, options))
  }
  const [source, target] = [east.site.connect(), west.site.connect()]
  const isPlanned = ending === 'switch'
  const change = (): Promise<unknown> =>
    isPlanned ? switchRoles(source, target, { shiftFieldExpiries }) : promote(target)
  if (ending === 'interruption') await interruptCopy(world, east.site, west.site, copiers)
  const changed = repeat(target, () => hasBeenWhole(west.site), change)
  world.spawn(changed)
  await world.run(random.below(ROUND_MS_MAX))
  stopWrites()
  for (const { site, swarm } of [east, west]) {
    swarm.stop()
    site.cluster.network.resetLatency()
  }
  await world.finish(changed)
  for (const copier of copiers) copier.kill()
  checkTokens(await counterOf(world, source), await counterOf(world, target), date)
  if (!isPlanned && random.below(2) === 0) await endRehearsal(world, east.site, west.site)
  else if (growth === 1) await copyBack(world, west.site, east.site)
  await world.until(() => [east, west].every(({ site }) => !site.cluster.pendingTransaction))
  return checkMoments(east.site, west.site) + checkMoments(west.site, east.site)
}

function checkTokens(old: number, next: number, date: number | undefined): void {
  if (next <= old) throw new Violation(`the fencing tokens fell from ${old} to ${next}`)
  if (date === undefined) return
  if (
    !isAheadOfDate(next, date - DATE_ERROR_MS_MAX) ||
    isAheadOfDate(next, date + DATE_ERROR_MS_MAX)
  )
    throw new Violation(`the fencing tokens start at ${next}, which does not match the date`)
}

function faultySite(
  seed: string,
  random: Random,
  date: number | undefined,
  options: Partial<ClusterOptions>
) {
  const limits = random.below(3) === 0 ? { redisInlineUnitsMax: 0, redisChunkRowsMax: 2 } : {}
  const logs = Math.min(options.partitions ?? 1, 1 + random.below(3))
  const shape = { nodes: 3, replicas: 3, logs, changesLogs: true, limits, ...options }
  const site = new Site(seed, shape, date)
  const swarm = new Swarm(site.cluster, 'on')
  swarm.upgrades.disable()
  return { site, swarm }
}

const hasBeenWhole = ({ changes }: Site): boolean =>
  changes.of(FIRST_GROUP).some((one) => one.key === CURSOR_NAME && parseCursor(one)?.stamp)

/** As an operator would. Faults may drop the history that a command is reading. */
async function repeat(link: Cluster, isReady: () => boolean, command: () => Promise<unknown>) {
  for (; ; await sleep(link, 200)) {
    try {
      if (isReady()) return await command()
    } catch (error) {
      if (!isTemporary(error) && !hasCode(error, 'compacted')) throw error
    }
  }
}

const counterOf = async (world: World, link: Cluster): Promise<number> =>
  Number(
    await world.finish(
      repeat(
        link,
        () => true,
        () => highestCounter(link)
      )
    )
  )

/** With the losses and latencies that a swarm draws, a copy may never end. */
async function runWithoutLoss(world: World, sites: readonly Site[], isDone: () => boolean) {
  const drawn = sites.map(({ cluster: { network } }) => ({ network, ...network.knobs }))
  for (const { network } of drawn) {
    network.resetLatency()
    network.knobs.loss = 0
  }
  await world.run(4 * ROUND_MS_MAX, isDone)
  for (const { network, loss, latencyMs } of drawn)
    Object.assign(network.knobs, { loss, latencyMs })
}

/** Leaves the standby incomplete and without a copier, unless the faults prevent all copying. */
async function interruptCopy(world: World, from: Site, to: Site, others: RunningCopier[]) {
  for (const other of others.splice(0)) other.kill()
  const copier = world.follow(from, to, { writesMax: 2 })
  await runWithoutLoss(world, [from, to], () => (cursorOf(to)?.pieces ?? 0) > 1)
  copier.kill()
}

async function endRehearsal(world: World, source: Site, standby: Site): Promise<void> {
  const stopWrites = startMixedWrites(world, standby)
  await world.run(1_000)
  stopWrites()
  await copyBack(world, source, standby, true)
}

async function copyBack(
  world: World,
  from: Site,
  to: Site,
  isAfterRehearsal = false
): Promise<void> {
  const link = from.connect()
  await world.finish(
    repeat(
      link,
      () => true,
      () => ensureHistory(link)
    )
  )
  const stopWrites = startMixedWrites(world, from)
  await world.run(500)
  const copier = world.follow(from, to, { rejoin: { ...REJOIN, isAfterRehearsal } })
  await world.run(1_500)
  stopWrites()
  await world.catchUp(from, to)
  copier.kill()
}
