import process from 'node:process'
import { afterAll, beforeAll, expect, test } from 'vitest'
import type { ProcessCluster } from '../../../cluster/process-cluster.ts'
import { parseMetrics, total } from '../../support/http/metrics-parser.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'

// A slow request can be traced through the logs from the receiving node to the leader.

const SLOW_MS = 300
/** The trace id of the deliberately slow requests. */
const TRACE = '4bf92f3577b34da6a3ce929d0e0e4736'
const traceHeaders = (trace: string): Record<string, string> => ({
  traceparent: `00-${trace}-00f067aa0ba902b7-01`
})

const sandbox = new NodeSandbox()
let cluster: ProcessCluster

beforeAll(async () => {
  cluster = await sandbox
    .cluster({ partitions: 16, logs: 3, args: ['--slow-ms', String(SLOW_MS)] })
    .start()
})
afterAll(() => sandbox[Symbol.asyncDispose]())

interface LogLine {
  readonly level: string
  readonly time: number
  readonly msg: string
  readonly trace?: string
  readonly door?: string
  readonly code?: string
  readonly tookMs?: number
}

function lines(): LogLine[][] {
  return cluster.nodes.map(({ log }) =>
    log
      .split('\n')
      .filter((line) => line !== '')
      .map((line) => JSON.parse(line) as LogLine)
  )
}

const linesOfTrace = (traceId: string): LogLine[] =>
  lines().flatMap((all) => all.filter(({ trace }) => trace === traceId))

async function ledByFirst(): Promise<number> {
  const scrape = parseMetrics(await (await fetch(`${cluster.urls[0]}/metrics`)).text())
  return total(scrape, 'keymesh_groups_led')
}

test('a node logs its startup, its links and its leadership', async () => {
  const expected = ['data directory opened', 'listening', 'link up', 'cluster map updated', 'ready']
  const missing = (): string[] =>
    lines().flatMap((all) => expected.filter((one) => !all.some(({ msg }) => msg === one)))
  await expect.poll(missing).toEqual([])
  const messages = (): string[] => lines().flatMap((all) => all.map(({ msg }) => msg))
  await expect.poll(messages).toContain('became leader')
  for (const { time, level } of lines().flat()) {
    expect(time).toBeGreaterThan(1.6e12)
    expect(level).toMatch(/^(info|warn)$/)
  }
})

test('fast requests are not logged', async () => {
  for (let i = 10; ; i++) {
    const trace = TRACE.replace(/^../, String(i))
    const startedAt = performance.now()
    const init = { method: 'PUT', body: 'x', headers: traceHeaders(trace) }
    const response = await fetch(`${cluster.urls[0]}/v1/kv/a`, init)
    expect(response.status).toBe(200)
    expect(response.headers.get('keymesh-trace')).toBe(trace)
    // A busy machine can slow down any request; try another one.
    if (performance.now() - startedAt >= SLOW_MS) continue
    expect(linesOfTrace(trace)).toEqual([])
    return
  }
})

test('a slow request is logged by the HTTP server and by the leader', async () => {
  // Pause the majority for less than an election timeout. With 64 keys, some belong to partitions
  // that the receiving node leads and some do not.
  await expect.poll(ledByFirst).toBeGreaterThan(3)
  const [, second, third] = cluster.nodes
  const keys = Array.from({ length: 64 }, (_, i) => `k${i}`)
  for (const node of [second, third]) process.kill(node?.pid ?? 0, 'SIGSTOP')
  const put = (key: string): Promise<number> =>
    fetch(`${cluster.urls[0]}/v1/kv/${key}?timeout=20000`, {
      method: 'PUT',
      body: 'x',
      headers: traceHeaders(TRACE)
    }).then(({ status }) => status)
  const answers = Promise.all(keys.map(put))
  const startedAt = performance.now()
  await expect.poll(() => performance.now() - startedAt).toBeGreaterThan(2 * SLOW_MS)
  for (const node of [second, third]) process.kill(node?.pid ?? 0, 'SIGCONT')
  for (const status of await answers) expect([200, 504]).toContain(status)
  const messages = (): string[] => linesOfTrace(TRACE).map(({ msg }) => msg)
  await expect.poll(messages).toContain('slow request')
  await expect.poll(messages).toContain('slow call')
  for (const line of linesOfTrace(TRACE)) {
    expect(line.level).toBe('warn')
    expect(line.tookMs).toBeGreaterThanOrEqual(SLOW_MS)
  }
  // Repeated log lines are rate-limited.
  const [first = []] = lines()
  expect(first.filter(({ msg }) => msg === 'slow call').length).toBeLessThanOrEqual(12)
})
