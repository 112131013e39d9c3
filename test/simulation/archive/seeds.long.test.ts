import { expect, test } from 'vitest'
import { errorOf, failure } from '../../../src/base/protocol/errors.ts'
import { momentAt } from '../../../src/base/protocol/history/moment.ts'
import { timeOfStamp } from '../../../src/base/protocol/history/stamp.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { formatMomentCursor } from '../../../src/client/operations/moments/moment-cursor.ts'
import { mapOf } from '../../../src/layers/moments/cluster.ts'
import { scaled, seeds } from '../../scale.ts'
import { HistoryLoad, persist } from '../../support/history/load.ts'
import { PARTITIONS, type Program, runProgram } from '../../support/simulation/program.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { FULL_HISTORY } from '../faults/history.ts'
import { Swarm } from '../faults/swarm.ts'
import { scriptSender } from '../history/script-sender.ts'
import {
  archiveIn,
  clusterOf,
  contentsOf,
  type Files,
  type Link,
  restored,
  startWriter,
  verified
} from './fixture.ts'

// Goal: a restore equals the source's snapshot at its moment. Method: two writers with retention
// follow a cluster under the swarm's faults, while their requests are delayed, refused, or executed
// without a reply.

const FAULTS_MS = 25_000
const TIMEOUT_MS = 120_000

test.each(seeds(scaled(1, 8)))('a restore equals the snapshot: seed %i', async (seed) => {
  const files: Files = new Map()
  let swarm: Swarm
  const beforeBoot = (cluster: SimulatedCluster): void => {
    swarm = new Swarm(cluster, 'on')
    swarm.upgrades.disable()
    Object.assign(cluster.network.knobs, { loss: 0, retransmits: true })
  }
  const options = { history: FULL_HISTORY, logs: [PARTITIONS, 2, 1][seed % 3], beforeBoot }
  const moments = await runProgram(`archive ${seed}`, options, (program) =>
    run(program, swarm, files)
  )
  expect(moments.size).toBeGreaterThan(0)
  for (const [cursor, expected] of moments) {
    const actual = await restored(files, cursor, contentsOf)
    expect(actual.filter(isLasting)).toEqual(expected.filter(isLasting))
  }
})

/** The lease of an upload may have expired by the clock of the new cluster. */
const isLasting = (line: string): boolean => !/files\/u\/.*lease /.test(line)

async function run({ cluster, runtime, connect }: Program, swarm: Swarm, files: Files) {
  let hasFaults = false
  const link: Link = async (_, request) => {
    const disturb = async (): Promise<void> => {
      await runtime.sleep(hasFaults ? 4_000 * runtime.random() ** 12 : 1)
      if (hasFaults && runtime.random() < 0.04) throw errorOf(failure('unavailable', 'injected'))
    }
    const result = await disturb().then(request)
    await disturb()
    return result
  }
  const kv = await connect('load', TIMEOUT_MS)
  const load = new HistoryLoad(kv, {
    fileBytes: 5_000,
    pauseMs: 1_000,
    evaluate: scriptSender(cluster)
  })
  const writers = [await connect('first'), await connect('second')].map((client) =>
    startWriter(client, archiveIn(files, link), { fullEveryMs: 9_000, keep: 2 })
  )
  const catchUp = () => persist(kv, () => Promise.all(writers.map((writer) => writer.catchUp())))
  await load.prepare()
  await catchUp()
  hasFaults = true
  swarm.start()
  runtime.after(FAULTS_MS, () => {
    hasFaults = false
    swarm.stop()
    cluster.network.resetLatency()
    load.stop()
  })
  await load.run()
  await catchUp()
  await Promise.all(writers.map((writer) => writer.stop()))
  return await snapshotsOf(kv, files)
}

/** Two moments of the last period, by their cursors. A low disk may have dropped earlier ones. */
async function snapshotsOf(kv: KeyMesh, files: Files): Promise<Map<string, string[]>> {
  const { periods, problems } = await verified(files)
  expect(problems).toEqual([])
  const { from = 0, to = 0 } = periods.at(-1) ?? {}
  const middle = Math.max(from, momentAt(timeOfStamp(from + kv.runtime.random() * (to - from))))
  const moments = new Map<string, string[]>()
  for (const stamp of [middle, to])
    moments.set(
      formatMomentCursor(mapOf(clusterOf(kv)), stamp),
      await persist(kv, () => contentsOf(kv, stamp))
    )
  return moments
}
