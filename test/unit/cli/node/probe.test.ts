import { expect, test } from 'vitest'
import { probe } from '../../../../src/cli/node/probe.ts'
import { mergeMetrics } from '../../../../src/cli/node/processes/merge-metrics.ts'
import { Survey } from '../../../../src/cli/node/processes/survey.ts'
import { startMonitorServer } from '../../../../src/interfaces/http/monitor-server.ts'

const run = async (settings: Record<string, string | boolean>): Promise<unknown> => {
  const result = await probe(new Map(Object.entries(settings)))
  return [result.exitCode ?? 0, result.plain()]
}

const startMonitor = (hasMetrics = true, metrics = 'keymesh_ready 0\n') =>
  startMonitorServer(
    { host: '127.0.0.1', port: 0, hasMetrics },
    {
      notLiveReasons: async () => [],
      notReadyReasons: async () => ['one', 'two'],
      metrics: async () => metrics
    }
  )

test('the monitor address serves the probes and the metrics, and nothing else', async () => {
  const server = await startMonitor()
  const call = async (path: string, init?: RequestInit) => {
    const response = await fetch(new URL(path, server.url), init)
    return `${response.status} ${await response.text()}`
  }
  expect(await call('/livez')).toBe('200 {"live":true}')
  expect(await call('/healthz', { method: 'HEAD' })).toBe('200 ')
  expect(await call('/readyz')).toBe('503 {"ready":false,"reasons":["one","two"]}')
  expect(await call('/metrics?a=b')).toBe('200 keymesh_ready 0\n')
  expect(await call('/metrics', { headers: { origin: 'https://example.com' } })).toMatch(/^403/)
  expect(await call('/v1/kv/a')).toMatch(/^404 .*serves only GET \/livez/)
  expect(await call('/livez', { method: 'POST' })).toMatch(/^404/)
  await server.stop(0)
})

test('the monitor address names no queue, namespace or user', async () => {
  const named = 'a{prefix="ada\r/",queue="q"} 1\nb{user="ada"} 1\nb{process="1",user="ada"} 1\n'
  const server = await startMonitor(true, `${named}c{peer="p"} 1\n`)
  const text = await (await fetch(new URL('/metrics', server.url))).text()
  await server.stop(0)
  expect(text).toBe('c{peer="p"} 1\n')
})

test('the metrics of processes are merged, whatever characters their labels have', () => {
  const text = '# HELP a A.\n# TYPE a gauge\na{queue="x\ry\u2028z"} 1\na{queue="q"} 2\n'
  expect(mergeMetrics(new Map([[1, text]]))).toBe(text.replaceAll('a{', 'a{process="1",'))
})

test('the monitor address can keep the metrics to the HTTP API', async () => {
  const server = await startMonitor(false)
  const response = await fetch(new URL('/metrics', server.url))
  expect(`${response.status} ${await response.text()}`).toMatch(/^404 .*--no-monitor-metrics/)
  expect((await fetch(new URL('/livez', server.url))).status).toBe(200)
  await server.stop(0)
})

test('keymesh probe prefers the monitor address, also a wildcard', async () => {
  const server = await startMonitor()
  const settings = { monitor: `0.0.0.0:${server.url.port}`, tlsCert: 'a', tlsClientCa: 'b' }
  expect(await run(settings)).toEqual([0, 'live'])
  expect(await run({ ...settings, ready: true })).toEqual([1, 'not ready: one; two'])
  await server.stop(0)
  expect(await run(settings)).toEqual([1, expect.stringMatching(/^not live: no answer.*REFUSED/)])
})

test('keymesh probe says when it needs a monitor address', async () => {
  await expect(run({ http: 'off' })).rejects.toThrow('is off; give the node and this command')
  await expect(run({ tlsClientCa: 'ca' })).rejects.toThrow('requires a client certificate')
  await expect(run({ monitor: '0' })).rejects.toThrow('monitor: give the port')
})

test('a survey tells a silent process from one that has exited', async () => {
  let rounds = 0
  const survey = new Survey<string>(() => (++rounds === 1 ? [1, 2, 3] : []), 1)
  const results = [survey.run(), survey.run()]
  survey.onAnswer(1, 'a')
  survey.onAnswer(4, 'not asked')
  survey.onExit(2)
  const expected = new Map([
    [1, 'a'],
    [3, undefined]
  ])
  expect(await Promise.all(results)).toEqual([expected, expected])
  expect(await survey.run()).toEqual(new Map())
})
