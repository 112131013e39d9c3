import { expect, test } from 'vitest'
import { isIncomplete, type StandbyCursor } from '../../../src/base/protocol/backup/standby.ts'
import { timeOfStamp } from '../../../src/base/protocol/history/stamp.ts'
import { SYSTEM_GROUP } from '../../../src/base/protocol/ids.ts'
import { RECENT_MS } from '../../../src/base/protocol/timing.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import type { ArchiveEvent } from '../../../src/layers/archive/writer.ts'
import { copy as copyPrefix } from '../../../src/layers/copy/index.ts'
import { switchRoles } from '../../../src/layers/standby/switch-roles.ts'
import type { Incident } from '../../support/alerts/incident.ts'
import { MINUTE_MS } from '../../support/alerts/promtool.ts'
import { archiveIn, type Files, startWriter } from '../archive/fixture.ts'
import { call } from '../fairness/fixture.ts'
import { numbered } from '../redis/connection.ts'
import { putsOf, startPair } from '../standby/fixture.ts'
import { cursorOf, Site, World } from '../standby/sites.ts'
import { putOf, TIMEOUT_MS, writeSteadily } from './load.ts'
import { Monitor } from './monitor.ts'

// Goal: the alerts about standbys and continuous backups come in time. The manual recommends 24
// hours of history, and these sources keep only 30 minutes, so the real margins are larger.

const HISTORY = { history: { historyMs: 30 * MINUTE_MS, historyBytes: 2 ** 26 } }
const MARGIN_MINUTES = 20

/** A standby that has followed its source for two minutes. */
async function startFollowing(scraped: 'east' | 'west') {
  const pair = await startPair('alerts', { partitions: 1 }, { partitions: 1, ...HISTORY })
  const { east, west, world } = pair
  const copier = world.follow(east, west, { writesMax: 2 })
  await world.until(() => copier.events.some(({ type }) => type === 'moment'))
  await world.run(2_000)
  const monitor = new Monitor(pair[scraped].cluster)
  await world.run(2 * MINUTE_MS - 100)
  return { ...pair, copier, monitor, incident: monitor.healthyFor(0) }
}

/** Follows as `keymesh backup --follow` does, which needs real sockets: see its class `Report`. */
async function startArchiving(world: World, site: Site, files: Files) {
  const { sim, clients } = site.cluster
  const { kv, kill, context } = site.connect()
  await world.until(() => context.map !== undefined)
  const seen = new Set<ArchiveEvent['type']>()
  let dueAt = 0
  const onEvent = (event: ArchiveEvent): void => {
    seen.add(event.type)
    if (event.type !== 'archived' || sim.now < dueAt) return
    dueAt = sim.now + RECENT_MS
    const change = { type: 'record-backup', time: timeOfStamp(event.stamp) } as const
    const operation = { type: 'change-cluster', change } as const
    clients[0]?.call({ kind: 'mutate', group: SYSTEM_GROUP, operation }, TIMEOUT_MS, () => {})
  }
  startWriter(kv as KeyMesh, archiveIn(files), { onEvent })
  return { seen, kill }
}

test('a dead archiver is reported while a new one can still continue without a gap', async () => {
  const site = new Site('alerts', { partitions: 1, checksInvariants: false, ...HISTORY })
  const [world, files] = [new World(site), new Map()]
  await world.until(() => world.isHealthy)
  const first = await startArchiving(world, site, files)
  const monitor = new Monitor(site.cluster)
  // The cluster is idle meanwhile, which must not look like a backup that is behind.
  await world.run(15 * MINUTE_MS - 100)
  const incident = monitor.healthyFor(0)
  first.kill()
  writeSteadily(site.cluster, 0.1)
  monitor.run(6 + MARGIN_MINUTES)
  const restartedAtMs = monitor.nowMs
  const { seen } = await startArchiving(world, site, files)
  await world.until(() => seen.has('archived'))
  expect([...seen]).toEqual(['archived'])
  incident.expectBefore('KeyMeshArchiveStopped', restartedAtMs, MARGIN_MINUTES)
})

test('a dead copier is reported while a new one can still continue from the history', async () => {
  const { east, copier, copy, monitor, incident } = await startFollowing('west')
  copier.kill()
  writeSteadily(east.cluster, 0.1)
  monitor.run(3 + MARGIN_MINUTES)
  east.cluster.sim.runUntil(east.cluster.sim.now + (3 + MARGIN_MINUTES) * MINUTE_MS)
  const restartedAtMs = monitor.nowMs
  expect((await copy()).map(({ type }) => type)).not.toContain('aligning')
  incident.expectBefore('KeyMeshStandbyLag', restartedAtMs, MARGIN_MINUTES)
})

test('the copy of a prefix that has stopped is reported', async () => {
  const { west, source, target, run } = await startPair('alerts')
  await run(source.kv.put('out/a', '1'))
  await run(copyPrefix(source.kv, target.kv, { prefix: 'out/', toPrefix: 'site/7/', once: true }))
  const monitor = new Monitor(west.cluster)
  const incident = monitor.healthyFor(2)
  monitor.run(15)
  incident.expectWithin('KeyMeshCopyLag', 15)
})

test('a copier that dies within a large step is reported', async () => {
  const { west, world, source, copier, monitor, incident } = await startFollowing('west')
  world.spawn(source.kv.batch(putsOf(numbered('key', 100), 'value')))
  await world.until(() => isIncomplete(cursorOf(west) as StandbyCursor))
  copier.kill()
  monitor.run(61)
  incident.expectWithin('KeyMeshStandbyIncomplete', 61)
})

/** Kills `keymesh standby switch` in that phase of the source. Neither cluster accepts writes. */
async function interruptSwitch(phase: StandbyCursor['phase'], minutes: number): Promise<Incident> {
  const { east, west, world, copier, monitor, incident } = await startFollowing('east')
  const [source, target] = [east.connect(), west.connect()]
  copier.kill()
  world.spawn(switchRoles(source, target))
  await world.until(() => cursorOf(east)?.phase === phase)
  for (const link of [source, target]) link.kill()
  monitor.run(minutes)
  for (const { cluster } of [east, west]) expect(call(cluster, putOf('key')).ok).toBe(false)
  return incident
}

test('a switch that is killed during the handover is reported', async () => {
  const incident = await interruptSwitch('handing-over', 6)
  incident.expectWithin('KeyMeshStandbyInterrupted', 6)
})

// The source is then in the same state as after a complete switch, until a copier starts.
test('a switch that is killed right after the handover is reported as lag', async () => {
  const incident = await interruptSwitch('handed-over', 3)
  incident.expectWithin('KeyMeshStandbyLag', 3)
})
