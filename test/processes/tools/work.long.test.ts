import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { expect, test } from 'vitest'
import { countWork } from '../../../bench/compare/work.ts'
import { Sandbox } from '../../../cluster/sandbox.ts'

const TESTING = new URL('../../../dist/testing/index.js', import.meta.url).href

/** The build, with a client that repeats every twentieth get. */
const SLOWER = `
import { simulate as original } from '${TESTING}'
export const simulate = (options, program) =>
  original(options, ({ clients: [kv], sleep }) => {
    let calls = 0
    const get = (key) => (++calls % 20 > 0 ? kv.get(key) : Promise.all([kv.get(key), kv.get(key)]))
    return program({ sleep, clients: [{ get, batch: (operations) => kv.batch(operations) }] })
  })`

test('the count of work repeats, and notices 5 % more', async () => {
  await using sandbox = new Sandbox()
  const slower = join(sandbox.directory, 'slower.mjs')
  writeFileSync(slower, SLOWER)
  const urls = [TESTING, TESTING, pathToFileURL(slower).href]
  const counts = await Promise.all(urls.map((url) => countWork(url, ['get'])))
  for (const unit of ['tokens', 'bytes'] as const) {
    const [first = 0, second = 0, planted = 0] = counts.map(({ get }) => get?.[unit])
    expect(Math.abs(second / first - 1), unit).toBeLessThan(0.02)
    expect(planted / first, unit).toBeGreaterThan(1.03)
  }
}, 120_000)
