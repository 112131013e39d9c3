import { expect, test } from 'vitest'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import type { Simulation } from '../../../src/testing/api.ts'
import { simulate } from '../../../src/testing/simulate.ts'
import { scaled, seeds } from '../../scale.ts'
import {
  audit,
  type Bank,
  changeIndex,
  createBank,
  openBank,
  runStep,
  tolerate
} from '../../support/tables/bank.ts'

const SEEDS = seeds(scaled(1, 3))
const DURATION_MS = scaled(1_500, 10_000)
/** After this time, the requests of a killed client have taken effect or never will. */
const SETTLE_MS = 10_000
const LIVE = { where: { email: { gte: 'e3' } }, limit: 7 }

/** Runs `step` in one client after another, each of which is killed at a random moment. */
async function runUntilKilled(
  sim: Simulation,
  step: (kv: KeyMesh, db: Bank) => Promise<void>
): Promise<void> {
  for (const end = sim.monotonic() + DURATION_MS; sim.monotonic() < end;) {
    const kv = await tolerate(sim.clients[0], sim.cluster.connect())
    if (kv === undefined) continue
    const db = await openBank(kv)
    const repeat = async (): Promise<never> => {
      for (;;) await step(kv, db)
    }
    await Promise.race([repeat(), sim.sleep(sim.random() * scaled(1_000, 3_000))])
    sim.cluster.killClient(kv)
  }
}

async function torture(sim: Simulation): Promise<void> {
  const [kv] = sim.clients
  let db: Bank | undefined
  while (db === undefined) db = await tolerate(kv, createBank(kv))
  let live = db.accounts.live(LIVE)
  let shown: unknown
  while (shown === undefined) {
    live = db.accounts.live(LIVE)
    shown = (await tolerate(kv, live.next()))?.value
  }
  const following = (async () => {
    for await (const rows of live) shown = rows
  })()
  const acknowledged: string[] = []
  const write = async (client: KeyMesh, bank: Bank): Promise<void> => {
    const id = await runStep(client, bank)
    if (id !== undefined) acknowledged.push(id)
    await client.runtime.sleep(40)
  }
  const build = async (client: KeyMesh, bank: Bank): Promise<void> => {
    await changeIndex(client, bank)
    await client.runtime.sleep(200)
  }
  await Promise.all([write, write, write, build, build].map((step) => runUntilKilled(sim, step)))
  await sim.cluster.heal()
  await sim.sleep(SETTLE_MS)
  expect(acknowledged).not.toEqual([])
  await audit(kv, db, acknowledged)
  expect(shown).toEqual((await db.accounts.find(LIVE)).rows)
  await live.return?.()
  await following
}

test.each(SEEDS)(
  'indexes equal a recount after writers, builders and nodes were killed: seed %i',
  async (seed) => {
    await simulate({ seed, partitions: 4, logs: seed % 2 === 0 ? 1 : 4 }, torture)
  }
)
