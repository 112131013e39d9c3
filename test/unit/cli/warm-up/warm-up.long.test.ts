import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import type { Server } from 'node:net'
import { expect, onTestFinished, test } from 'vitest'
import { type WarmUpOptions, warmUp } from '../../../../src/cli/warm-up/warm-up.ts'

const LISTENED = 'tracing:net.server.listen:asyncEnd'

/** Returns the log of a warm-up, and the listeners that it opened. */
async function run(options: Partial<WarmUpOptions>) {
  const lines: Record<string, unknown>[] = []
  const servers: Server[] = []
  const onListen = (message: unknown) => void servers.push((message as { server: Server }).server)
  subscribe(LISTENED, onListen)
  onTestFinished(() => void unsubscribe(LISTENED, onListen))
  await warmUp({
    logger: { log: (_level, event, fields) => void lines.push({ event, ...fields }) },
    signal: new AbortController().signal,
    realWork: () => 0,
    ...options
  })
  return { lines, servers }
}

test('the scratch cluster serves requests, and closes its ports afterwards', async () => {
  const { lines, servers } = await run({ limits: { requests: 200, cpuMs: 60_000 } })
  expect(lines).toMatchObject([{ event: 'warm-up ended' }])
  expect(lines[0]?.requests).toBeGreaterThanOrEqual(200)
  expect(servers.map(({ listening }) => listening)).toEqual([false, false, false, false])
}, 90_000)

test('a load ends the warm-up', async () => {
  let [isOpen, work] = [false, 0]
  const onListen = (): void => {
    isOpen = true
  }
  subscribe(LISTENED, onListen)
  onTestFinished(() => void unsubscribe(LISTENED, onListen))
  const { lines } = await run({ realWork: () => (isOpen ? 100 * work++ : 0) })
  expect(lines).toMatchObject([{ event: 'warm-up ended', requests: 0 }])
  expect(lines[0]?.tookMs).toBeLessThan(30_000)
}, 90_000)

let work = 0

test.each<[string, Partial<WarmUpOptions>]>([
  ['is busy', { realWork: () => 100 * work++, limits: { durationMs: 350 } }],
  ['has been idle only briefly', { limits: { durationMs: 1_000 } }],
  ['is stopping', { signal: AbortSignal.abort() }],
  ['has used its CPU time', { limits: { cpuMs: 0 } }]
])('a node that %s starts no scratch cluster', async (_name, options) => {
  const { lines, servers } = await run(options)
  expect(lines).toMatchObject([{ event: 'warm-up ended', requests: 0 }])
  expect(servers).toEqual([])
})
