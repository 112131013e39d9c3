import { expect, test } from 'vitest'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { scaled, seeds } from '../../scale.ts'
import { HistoryAudit } from '../../support/history/audit.ts'
import { HistoryLoad, LIVE, persist, REDIS } from '../../support/history/load.ts'
import { PARTITIONS, type Program, runProgram } from '../../support/simulation/program.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { restoreToMoment } from '../backup/moment-fixture.ts'
import { FULL_HISTORY } from '../faults/history.ts'
import { Swarm } from '../faults/swarm.ts'
import { drawShape } from '../harness/shape.ts'
import { scriptSender } from './script-sender.ts'

// Goal: a snapshot, the feed and a restore agree, also on tables, files and Redis collections.
// Method: the public API under the swarm's faults, first while clients write and then during a
// restore. The seeds of run.ts compare many more moments, but cannot await a promise.

const WRITE_MS = 4_000
const FAULTS_MS = 8_000
const TIMEOUT_MS = 120_000
/** After this time, a Redis command has taken effect or never will. */
const SETTLE_MS = 15_000

test.each(seeds(scaled(1, 12)))(
  'a snapshot equals the feed and a restore: seed %i',
  async (seed) => {
    const shape = drawShape(new Simulator(`history ${seed}`).random)
    let swarm: Swarm
    const options = {
      ...shape,
      history: FULL_HISTORY,
      partitions: PARTITIONS,
      logs: [PARTITIONS, 2, 1][seed % 3],
      // Tiny limits would refuse the chunks of files.
      limits: {},
      stateLimits: {},
      beforeBoot: (cluster: SimulatedCluster) => {
        swarm = new Swarm(cluster, 'on')
        // As in TCP, a link that survives loses no frame. A read would await it until its timeout.
        Object.assign(cluster.network.knobs, { loss: 0, retransmits: true })
      }
    }
    const { compared } = await runProgram(`history ${seed}`, options, (program) =>
      run(program, swarm)
    )
    expect(Object.entries(compared).filter(([, count]) => count === 0)).toEqual([])
  }
)

async function run({ cluster, runtime, connect }: Program, swarm: Swarm): Promise<HistoryAudit> {
  const [writer, kv] = [await connect('writer', TIMEOUT_MS), await connect('reader', TIMEOUT_MS)]
  const evaluate = scriptSender(cluster)
  const load = new HistoryLoad(writer, { fileBytes: 5_000, pauseMs: 400, evaluate })
  const audit = new HistoryAudit(kv, load)
  const restore = (at: string, prefix: string) =>
    restoreToMoment(kv, { at, prefix, timeoutMs: TIMEOUT_MS })
  const check = async (): Promise<void> => {
    await load.prepare()
    // The faults may prevent every later script, and Redis would then have nothing to compare.
    while ((await kv.count({ prefix: REDIS })) === 0) await runtime.sleep(100)
    const first = await audit.catchUp()
    swarm.start()
    const healed = runtime.sleep(2 * WRITE_MS + FAULTS_MS).then(() => {
      swarm.stop()
      cluster.network.resetLatency()
    })
    runtime.after(2 * WRITE_MS, () => load.stop())
    const [past] = await Promise.all([
      runtime.sleep(WRITE_MS).then(async () => audit.checkSnapshot(await audit.catchUp())),
      runtime.sleep(WRITE_MS * 2 * runtime.random()).then(() => audit.checkPresent()),
      load.run()
    ])
    // The faults may have delayed `past` beyond the last write, which would leave nothing to undo.
    await persist(writer, () => load.runOnce())
    const last = await audit.catchUp()
    await audit.checkRestore(past, () => restore(past.cursor, LIVE))
    await audit.checkRestore(await audit.checkSnapshot(last), () => restore(last.cursor, LIVE))
    await healed
    await runtime.sleep(SETTLE_MS)
    for (const moment of [first, past, last]) {
      await persist(kv, () => restore(moment.cursor, REDIS))
      await audit.checkRedis(moment)
    }
    audit.feed.stop()
  }
  await Promise.all([audit.feed.run(), check()])
  expect(cluster.network.malformed).toEqual([])
  return audit
}
