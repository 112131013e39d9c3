import { expect, test } from 'vitest'
import type { NodeProcess } from '../../../cluster/nodes.ts'
import { runCommand } from '../../support/processes/command.ts'
import { get, NodeSandbox, put, READY_MS_MAX } from '../../support/processes/harness.ts'
import { ONE_NODE, scrape, Timeline } from './scraping.ts'

// Goal: failed, rejected and stalled HTTP requests are reported within a minute. Each fault is one
// short burst, after which the last scrape is repeated.

const WRITES = 50
const CALM_MS_MAX = 400

async function writeSome(url: string): Promise<void> {
  for (let i = 0; i < WRITES; i++) expect((await put(url, 'key', 'value')).status).toBe(200)
}

/** Returns a scrape of a time in which the machine, however busy, has not paused the node. */
async function scrapeCalm(url: string): Promise<string> {
  let text = ''
  const tookMs = async (): Promise<number> => {
    const startedAt = performance.now()
    await scrape(url)
    // A node repeats the delays of the previous scrape until it has measured another one.
    for (const end = performance.now() + 50; performance.now() < end;) await get(url, 'key')
    await get(url, 'key')
    text = await scrape(url)
    return performance.now() - startedAt
  }
  await expect.poll(tookMs).toBeLessThan(CALM_MS_MAX)
  return text
}

/** Stops the process until a request has timed out. */
async function freeze(node: NodeProcess, url: string): Promise<void> {
  node.kill('SIGSTOP')
  const stalled = () => fetch(`${url}/livez`, { signal: AbortSignal.timeout(1_000) })
  await expect.poll(() => stalled().catch(({ name }) => name)).toBe('TimeoutError')
  node.kill('SIGCONT')
}

test('writes that fail for lack of a majority are reported', async () => {
  await using sandbox = new NodeSandbox()
  const first = sandbox.start('first', [...ONE_NODE, '--expect', '2', '--replicas', '2'])
  const second = sandbox.start('second', ['--seed', await first.listening()])
  const url = await first.ready(READY_MS_MAX)
  await second.ready(READY_MS_MAX)
  const timeline = new Timeline(await scrape(url))
  await writeSome(url)
  timeline.add(await scrape(url), 3 / 4)
  const incident = timeline.healthyFor(1)
  second.kill('SIGKILL')
  await second.exited()
  for (let i = 0; i < 3; i++)
    expect((await put(url, 'key?timeout=200', 'value')).status).toBeGreaterThanOrEqual(500)
  timeline.add(await scrape(url), 1)
  incident.expectWithin('KeyMeshErrors', 1)
})

test('a user who exceeds the rate limit is reported', async () => {
  await using sandbox = new NodeSandbox()
  const node = sandbox.start('node', ONE_NODE)
  const url = await node.ready(READY_MS_MAX)
  const environment = { KEYMESH_SEED: await node.listening(), KEYMESH_TIMEOUT: '60s' }
  const keymesh = async (line: string): Promise<string> => {
    const run = await runCommand(line.split(' '), { environment })
    expect(run).toMatchObject({ code: 0 })
    return String(run.stdout).trim()
  }
  await keymesh('role add app --write key --rate 1')
  const headers = { authorization: `Bearer ${await keymesh('user add ada --role app')}` }
  const write = async (): Promise<number> =>
    (await fetch(`${url}/v1/kv/key`, { method: 'PUT', body: 'value', headers })).status
  const timeline = new Timeline(await scrape(url))
  expect(await write()).toBe(200)
  timeline.add(await scrape(url), 3 / 4)
  const incident = timeline.healthyFor(1)
  expect(await Promise.all(Array.from({ length: WRITES }, write))).toContain(429)
  timeline.add(await scrape(url), 1)
  incident.expectWithin('KeyMeshOverloaded', 1)
})

test('a single pause is reported, although only one scrape shows it', async () => {
  await using sandbox = new NodeSandbox()
  const node = sandbox.start('node', ONE_NODE)
  const url = await node.ready(READY_MS_MAX)
  const timeline = new Timeline(await scrapeCalm(url))
  const incident = timeline.healthyFor(2)
  // Node.js does not measure the first 10 ms after a scrape.
  await writeSome(url)
  await freeze(node, url)
  await writeSome(url)
  timeline.add(await scrape(url))
  timeline.add(await scrapeCalm(url), 1)
  incident.expectWithin('KeyMeshLongPauses', 1)
})
