import { expect, test } from 'vitest'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { hasCode, isTemporary } from '../../../src/client/calls/promises.ts'
import type { Simulation } from '../../../src/testing/api.ts'
import { simulate } from '../../../src/testing/simulate.ts'
import { scaled, seeds } from '../../scale.ts'
import { BALANCE, BANK, Bank } from '../../support/backup/bank-fixture.ts'
import { HOUR_MS } from '../../support/backup/snapshot-fixture.ts'
import { momentOf, restoreToMoment } from './moment-fixture.ts'
import { undoWindow } from './undo-fixture.ts'

// Goal: neither a restore to a moment nor an undo changes the total of a bank that is in use.
// Method: nodes are killed, paused and cut off, and the operator's process is killed and repeats
// its command.

const FAULTS = ['kill', 'cut', 'pause', 'crash'] as const

function optionsOf(seed: number) {
  const nodes = [3, 1, 6][seed % 3] as number
  return { seed, nodes, partitions: 4, logs: seed % 2 === 0 ? 1 : 4, history: HOUR_MS }
}

async function persist<T>({ sleep }: Simulation, call: () => Promise<T>): Promise<T> {
  for (; ; await sleep(200)) {
    try {
      return await call()
    } catch (error) {
      if (!isTemporary(error) && !hasCode(error, 'conflict', 'contention')) throw error
    }
  }
}

/** Runs `command` in new processes, of which all but the last are killed at a random step. */
async function withKills(
  s: Simulation,
  command: (kv: KeyMesh, onStep: () => void) => Promise<unknown>
): Promise<void> {
  for (let kills = 0; kills < 2; kills++) {
    const doomed = await s.cluster.connect()
    let steps = Math.floor(s.random() * 20)
    const { promise: killed, resolve } = Promise.withResolvers<void>()
    const kill = (): void => {
      s.cluster.killClient(doomed)
      resolve()
    }
    const onStep = (): void => void (steps-- === 0 && s.after(s.random() * 20, kill))
    await Promise.race([killed, persist(s, () => command(doomed, onStep)), s.sleep(20_000)])
    kill()
  }
  await s.cluster.spawn((kv) => persist(s, () => command(kv, () => {})))
}

/** Faults may keep the last transfers in doubt, so the total is read from one moment. */
async function totalOf(s: Simulation, bank: Bank): Promise<number> {
  await bank.stop()
  await s.cluster.heal()
  await using snapshot = await persist(s, () => s.clients[0].snapshot({ prefix: BANK }))
  return await bank.totalIn(snapshot)
}

test.each(seeds(scaled(2, 24)))('restores keep the total: seed %i', async (seed) => {
  await simulate({ ...optionsOf(seed), faults: FAULTS, timeout: 60_000 }, async (s) => {
    const [kv, tellers] = s.clients
    const bank = new Bank(seed % 4 === 1 ? 3_000 : 30)
    await persist(s, () => bank.setAll(kv))
    const at = await persist(s, () => momentOf(kv))
    await persist(s, () => bank.setAll(kv, 1))
    bank.start(tellers, 4, 100)
    await withKills(s, (own, onChange) => restoreToMoment(own, { at, prefix: BANK, onChange }))
    expect(await totalOf(s, bank)).toBe(bank.total)
  })
})

test.each(seeds(scaled(2, 24)))('undos keep the total: seed %i', async (seed) => {
  await simulate({ ...optionsOf(seed), faults: FAULTS, timeout: 60_000 }, async (s) => {
    const [kv, tellers] = s.clients
    const isBusy = seed % 4 < 2
    const bank = new Bank(isBusy ? 300 : 10)
    await persist(s, () => bank.setAll(kv))
    const since = await persist(s, () => momentOf(kv))
    bank.start(tellers, 8, 0)
    while (bank.transfers < 80) await s.sleep(10)
    await bank.stop()
    const until = await persist(s, () => momentOf(kv))
    if (isBusy) bank.start(tellers, 2, 500)
    const options = { since, until, prefix: BANK, sliceBytes: 10_000 }
    await withKills(s, (own, onOutcome) => undoWindow(own, { ...options, onOutcome }))
    expect(await totalOf(s, bank)).toBe(bank.total)
    if (isBusy) return
    for await (const { value } of kv.scan({ prefix: BANK })) expect(value).toBe(BALANCE)
  })
})
