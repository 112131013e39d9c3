import { afterAll, beforeAll, expect, test } from 'vitest'
import type { ProcessCluster } from '../../../cluster/process-cluster.ts'
import { connect } from '../../../src/client/connect.ts'
import {
  decreasedSeries,
  parseMetrics,
  type Scrape,
  total
} from '../../support/http/metrics-parser.ts'
import { get, NodeSandbox, put } from '../../support/processes/harness.ts'

// Compares the metrics of a running cluster with the requests and faults of the test.

const sandbox = new NodeSandbox()
let cluster: ProcessCluster

beforeAll(async () => {
  cluster = await sandbox.cluster({ partitions: 16 }).start()
})
afterAll(() => sandbox[Symbol.asyncDispose]())

async function scrapes(): Promise<Scrape[]> {
  return await Promise.all(
    cluster.urls.map(async (url) => parseMetrics(await (await fetch(`${url}/metrics`)).text()))
  )
}

const sum = (all: readonly Scrape[], name: string, labels = {}): number =>
  all.reduce((before, scrape) => before + total(scrape, name, labels), 0)

test('the first scrape contains no NaN or placeholder values', async () => {
  for (const scrape of await scrapes()) {
    for (const [name, { samples }] of scrape) {
      if (name.startsWith('nodejs_eventloop_lag')) {
        for (const { value } of samples) expect(value, name).toBeLessThan(60)
      }
      for (const { value } of samples) expect(value, name).not.toBeNaN()
    }
  }
})

test('HTTP and client requests are counted exactly', async () => {
  const [url = '', other = ''] = cluster.urls
  for (let i = 0; i < 30; i++) expect((await put(url, `k${i}`, 'v')).status).toBe(200)
  for (let i = 0; i < 20; i++) expect((await get(other, `k${i}`)).status).toBe(200)
  expect((await get(url, 'absent')).status).toBe(404)
  const seeds = (await cluster.nodes[0]?.listening()) ?? ''
  await using kv = await connect({ seeds })
  for (let i = 0; i < 10; i++) await kv.increment(`n${i}`, 1)

  const all = await scrapes()
  const http = (labels: object): number => sum(all, 'keymesh_http_requests_total', labels)
  expect(http({ call: 'put', status: '200' })).toBe(30)
  expect(http({ call: 'get', status: '200' })).toBe(20)
  expect(http({ code: 'not_found' })).toBe(1)
  expect(total(all[0] as Scrape, 'keymesh_http_requests_total', { call: 'put' })).toBe(30)
  const requests = (labels: object): number => sum(all, 'keymesh_requests_total', labels)
  expect(requests({ kind: 'put', code: 'ok' })).toBe(30)
  expect(requests({ kind: 'get', code: 'ok' })).toBe(21)
  expect(requests({ kind: 'increment', code: 'ok', door: 'client' })).toBe(10)
  expect(requests({ kind: 'increment', code: 'ok' })).toBe(10)
})

test('followers serve the latest write over HTTP, and count that', async () => {
  const served = async () => sum(await scrapes(), 'keymesh_follower_reads_total')
  const before = await served()
  let writes = 0
  while ((await served()) < before + 20) {
    const value = `${++writes}`
    expect((await put(cluster.urls[writes % 3] ?? '', 'k0', value)).status).toBe(200)
    for (const url of cluster.urls)
      expect(await (await fetch(`${url}/v1/kv/k0`)).text()).toBe(value)
  }
})

test('metrics describe the groups, the log and the links', async () => {
  const names = ['groups', 'groups_led', 'groups_leaderless', 'ready']
  const readGauges = async (): Promise<number[]> => {
    const all = await scrapes()
    return names.map((name) => sum(all, `keymesh_${name}`))
  }
  // Poll, because leadership may move between the scrapes of two nodes.
  await expect.poll(readGauges).toEqual([3 * 17, 17, 0, 3])
  for (const scrape of await scrapes()) {
    const syncs = total(scrape, 'keymesh_log_sync_duration_seconds_count')
    expect(syncs).toBeGreaterThan(10)
    expect(total(scrape, 'keymesh_log_sync_duration_seconds_sum') / syncs).toBeLessThan(1)
    // The log has not been truncated yet.
    const written = total(scrape, 'keymesh_log_written_bytes_total')
    expect(total(scrape, 'keymesh_log_bytes')).toBe(written)
    expect(total(scrape, 'keymesh_log_segments')).toBe(1)
    const peers = scrape.get('keymesh_peer_links')?.samples.filter(({ labels, value }) => {
      return labels.peer !== 'clients' && value === 1
    })
    expect(peers?.length).toBe(2)
    expect(total(scrape, 'keymesh_peer_sent_bytes_total')).toBeGreaterThan(1_000)
    expect(total(scrape, 'keymesh_peer_dropped_frames_total')).toBe(0)
    expect(scrape.has('process_cpu_seconds_total')).toBe(true)
  }
})

test('a lost link is reported, and no counter decreases when it returns', async () => {
  const before = await scrapes()
  await cluster.kill(2)
  await expect
    .poll(async () => {
      const scrape = parseMetrics(await (await fetch(`${cluster.urls[0]}/metrics`)).text())
      return total(scrape, 'keymesh_peer_links') - clientLinks(scrape)
    })
    .toBe(1)
  await cluster.restart(2)
  const after = await scrapes()
  for (const i of [0, 1])
    expect(decreasedSeries(before[i] as Scrape, after[i] as Scrape)).toEqual([])
})

const clientLinks = (scrape: Scrape): number =>
  total(scrape, 'keymesh_peer_links', { peer: 'clients' })
