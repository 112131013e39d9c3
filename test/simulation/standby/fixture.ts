import { expect } from 'vitest'
import { type BackupOptions, createBackup } from '../../../src/layers/backup-files/create.ts'
import { ALL_KEYS, type Cluster, infoOf } from '../../../src/layers/moments/cluster.ts'
import { readRole } from '../../../src/layers/moments/seals.ts'
import type { FollowEvent, FollowOptions } from '../../../src/layers/standby/follow.ts'
import { capture } from '../../support/backup/fixture.ts'
import { requestChange } from '../../support/simulation/cluster.ts'
import type { ClusterOptions } from '../../support/simulation/simulated-cluster.ts'
import { FULL_HISTORY } from '../faults/history.ts'
import { Connection, numbered } from '../redis/connection.ts'
import { checkMoments } from './moments.ts'
import { Site, World } from './sites.ts'

/** A list with several pages. */
export const ELEMENTS = numbered('x'.repeat(2_000), 12)

/** Two clusters of one node each. The first has a history. */
export async function startPair(
  seed: string,
  options: Partial<ClusterOptions> = {},
  own: Partial<ClusterOptions> = {}
) {
  const east = new Site(`${seed} east`, { history: FULL_HISTORY, ...own })
  const west = new Site(`${seed} west`, options)
  const world = new World(east, west)
  await world.until(() => world.isHealthy)
  const [source, target] = [east.connect(), west.connect()]
  await world.finish(Promise.all([readRole(source), readRole(target)]))
  /** Runs a copier until the standby is current, and checks all its moments. */
  const copy = async (more?: FollowOptions): Promise<readonly FollowEvent[]> => {
    const copier = world.follow(east, west, more)
    await world.until(() => copier.events.some(({ type }) => type === 'moment'))
    await world.catchUp(east, west)
    await world.run(600)
    copier.kill()
    await world.run(200)
    expect(checkMoments(east, west)).toBeGreaterThan(0)
    return copier.events
  }
  const run = <T>(work: Promise<T>): Promise<T> => world.finish(work)
  const redis = ({ cluster }: Site): Connection => new Connection(cluster)
  return { east, west, world, source, target, copy, run, redis }
}

export function dropHistory({ cluster }: Site): void {
  for (const settings of [{ historyMs: 0 }, FULL_HISTORY])
    expect(requestChange(cluster, { type: 'set', settings })).toBe('')
}

export const putsOf = (keys: readonly string[], value: string) =>
  keys.map((put) => ({ put, value }))

export async function backUp(cluster: Cluster, more?: Partial<BackupOptions>) {
  const { id, partitions } = infoOf(cluster)
  const options = { cluster: id, partitions, prefix: ALL_KEYS, timeoutMs: cluster.timeoutMs }
  let keys = 0
  const file = await capture(async (write) => {
    keys = (await createBackup(cluster.context, { ...options, ...more }, write)).keys
  })
  return { keys, file }
}
