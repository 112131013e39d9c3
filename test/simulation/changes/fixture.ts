import { expect } from 'vitest'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import type { ChangeBatch } from '../../../src/client/api/changes-api.ts'
import { internalsOf } from '../../../src/client/calls/internals.ts'
import { toPromise } from '../../../src/client/calls/promises.ts'
import {
  changeCluster,
  type PlacementStatusOutcome
} from '../../../src/client/operations/cluster/cluster-admin.ts'
import { HOUR_MS } from '../../support/backup/snapshot-fixture.ts'
import {
  keyIn,
  ONE_NODE,
  PARTITIONS,
  type Program,
  runProgram
} from '../../support/simulation/program.ts'

type Feed<V = number> = AsyncIterableIterator<ChangeBatch<V>>
type Settings = { readonly logs?: number; readonly historyMs?: number }

const ACCOUNTS = Array.from({ length: 8 }, (_, i) => keyIn(i % PARTITIONS, `account/${i}-`))

/** Runs a program with history. By default there is one node, and a log for each partition. */
export function withHistory(
  seed: string,
  run: (program: Program) => Promise<void>,
  options: Parameters<typeof runProgram>[1] = {}
): Promise<void> {
  return runProgram(seed, { ...ONE_NODE, logs: PARTITIONS, ...options }, async (program) => {
    await configure(program, { historyMs: HOUR_MS })
    await run(program)
  })
}

export async function configure(program: Program, settings: Settings): Promise<void> {
  const { context } = internalsOf(program.clients[0], 'the test')
  await toPromise<PlacementStatusOutcome>(undefined, (done) =>
    changeCluster(context, { type: 'set', settings }, { timeoutMs: 60_000 }, done)
  )
  await program.runtime.sleep(1_500)
}

/** Turns history off and on, and calls `write` in between. */
export async function eraseHistory(program: Program, write: () => Promise<unknown>): Promise<void> {
  await configure(program, { historyMs: 0 })
  await write()
  await configure(program, { historyMs: HOUR_MS })
}

export const nextOf = async <T>(items: AsyncIterator<T>): Promise<T> => (await items.next()).value

export const sumOf = (values: Iterable<number>): number => [...values].reduce((a, b) => a + b, 0)

/** Moves an amount between two accounts in different partitions. Their total stays 0. */
export function transfer(kv: KeyMesh): Promise<unknown> {
  const index = Math.floor(kv.runtime.random() * ACCOUNTS.length)
  const by = 1 + Math.floor(kv.runtime.random() * 1_000)
  return kv.batch([
    { increment: ACCOUNTS.at(index) as string, by },
    { increment: ACCOUNTS.at(index - 1) as string, by: -by }
  ])
}

/** Repeats `step` until the returned function is called. */
export function repeat(step: () => Promise<unknown>): () => Promise<void> {
  let isRunning = true
  const running = (async () => {
    while (isRunning) await step()
  })()
  return () => {
    isRunning = false
    return running
  }
}

export async function contentsOf(
  source: Pick<KeyMesh, 'scan'>
): Promise<ReadonlyMap<string, unknown>> {
  const contents = new Map<string, unknown>()
  for await (const { key, value } of source.scan()) contents.set(key, value)
  return contents
}

/** Folds a feed, and checks that each event continues the last one and each cursor is balanced. */
export class Ledger {
  readonly values = new Map<string, unknown>()
  cursor = ''
  #time = 0

  /** Resolves with the first batch for which `isLast` is true. */
  async follow<V>(
    feed: Feed<V>,
    isLast: (batch: ChangeBatch<V>) => boolean
  ): Promise<ChangeBatch<V>> {
    for (;;) {
      const batch = await nextOf(feed)
      this.#apply(batch)
      if (isLast(batch)) return batch
    }
  }

  #apply({ type, events, cursor, time }: ChangeBatch<unknown>): void {
    if (type === 'reset') this.values.clear()
    for (const event of events) {
      expect(event.previous?.value, event.key).toBe(this.values.get(event.key))
      if (event.type === 'put') this.values.set(event.key, event.value)
      else this.values.delete(event.key)
    }
    expect(time).toBeGreaterThanOrEqual(this.#time)
    this.#time = time
    this.cursor = cursor
    if (cursor !== '')
      expect(sumOf(ACCOUNTS.map((key) => Number(this.values.get(key) ?? 0)))).toBe(0)
  }
}
