import { expect, test } from 'vitest'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import { groupOfPartition } from '../../../../../src/base/protocol/ids.ts'
import { hash64, partitionOf } from '../../../../../src/base/protocol/keys/partitioning.ts'
import { LoggedCluster } from '../logged-cluster.ts'

// Goal: a slow request is logged with a timing breakdown and without user data.

const hashOf = (key: string): string => hash64(utf8(key)).toString(16).padStart(16, '0')

test('fast requests are not logged', () => {
  const logged = new LoggedCluster('quick', { slowMs: 1_000 })
  for (let i = 0; i < 5; i++) logged.put(`key ${i}`)
  logged.get('key 0')
  expect(logged.log.events).toEqual([])
})

test('a slow local disk shows up in syncMs', () => {
  const logged = new LoggedCluster('slow disk', { slowMs: 100 })
  logged.slowDisks(200)
  logged.put('secret')
  const [line] = logged.log.lines
  expect(line).toMatchObject({ level: 'warn', event: 'slow request' })
  expect(line?.fields).toMatchObject({
    door: 'client',
    kind: 'put',
    code: 'ok',
    keyHash: hashOf('secret'),
    keyBytes: 6
  })
  const { tookMs, turnMs, syncMs, restMs } = line?.fields ?? {}
  expect(Number(syncMs)).toBeGreaterThanOrEqual(200)
  expect(Number(turnMs) + Number(syncMs) + Number(restMs)).toBeCloseTo(Number(tookMs), 0)
  expect(Number(turnMs) + Number(restMs)).toBeLessThan(300)
  expect(JSON.stringify(logged.log.lines)).not.toContain('secret')
  expect(logged.log.events).toEqual(['slow request'])
})

test('slow followers show up in restMs', () => {
  const logged = new LoggedCluster('slow followers', { slowMs: 100 })
  const group = groupOfPartition(partitionOf(utf8('key'), 2))
  for (const { disk, server } of logged.cluster.nodes) {
    disk.syncDelayMs = server?.nodeReplicas.get(group)?.isLeader ? 0 : 300
  }
  logged.put('key')
  const [fields] = logged.log.of('slow request')
  expect(fields).toMatchObject({ kind: 'put', group })
  expect(Number(fields?.syncMs)).toBeLessThan(10)
  expect(Number(fields?.restMs)).toBeGreaterThanOrEqual(299)
})

test('a slow read-index round shows up in roundMs', () => {
  const logged = new LoggedCluster('slow read', { slowMs: 50 })
  logged.cluster.network.knobs.latencyMs = [100, 100]
  logged.get('key')
  const [fields] = logged.log.of('slow request')
  expect(fields).toMatchObject({ kind: 'get', door: 'client', keyHash: hashOf('key') })
  expect(Number(fields?.roundMs)).toBeGreaterThanOrEqual(199)
  expect(Number(fields?.turnMs)).toBeLessThan(10)
})

test('level debug logs every request once', () => {
  const logged = new LoggedCluster('debug', { slowMs: 0, debug: true })
  logged.put('key')
  logged.get('key')
  const served = logged.log.of('request').filter(({ kind }) => kind !== 'map' && kind !== 'basis')
  expect(served.map(({ kind, code, keyHash }) => [kind, code, keyHash])).toEqual([
    ['put', 'ok', hashOf('key')],
    ['get', 'ok', hashOf('key')]
  ])
})

test('slowMs 0 disables the slow request log', () => {
  const logged = new LoggedCluster('off', { slowMs: 0 })
  logged.slowDisks(700)
  logged.put('key')
  expect(logged.log.events.filter((event) => event.startsWith('slow'))).toEqual([])
})
